"""A real Chromium, driven through the DevTools protocol over two pipes. It needs no port, driver or package.

with Browser() as browser:
    browser.open("http://127.0.0.1:1234/")
    browser.text("h1")
"""

from __future__ import annotations

import base64
import json
import os
import select
import shutil
import signal
import subprocess
import tempfile
from typing import Any

from tests.kit.waiting import wait_until

CHROMIUM = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), "")
FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--remote-debugging-pipe",
)
RESPONSE_S = 120.0
KEYS = {"Tab": 9, "Enter": 13, "Escape": 27}
IS_FINAL = "document.readyState === 'complete' && !document.querySelector('meta[http-equiv=refresh]')"
"""A page that redirects, or that waits for its data while scripts are disabled, is replaced at any moment."""
PAGE_REPLACED = ("navigated or closed", "Execution context was destroyed", "Cannot find default execution context")


class PageError(AssertionError):
    """The browser reported an error."""


class PageReplacedError(PageError):
    """The page was replaced while a command was running."""


class Browser:
    """One page in its own browser process, with an empty profile."""

    def __init__(self, *flags: str) -> None:
        self.profile = tempfile.mkdtemp(prefix="chromium-")
        to_read, self._write = os.pipe()
        self._read, to_write = os.pipe()
        own = [*FLAGS, f"--user-data-dir={self.profile}", *flags, *(["--no-sandbox"] if os.getuid() == 0 else [])]
        # It reads commands from descriptor 3 and writes responses to 4.
        shell = f'exec "$@" 3<&{to_read} 4>&{to_write}'
        self._process = subprocess.Popen(
            ["bash", "-c", shell, "bash", CHROMIUM, *own, "about:blank"],
            pass_fds=(to_read, to_write),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        os.close(to_read)
        os.close(to_write)
        self._buffer = b""
        self._last = 0
        self._session = ""
        self.events: list[dict[str, Any]] = []
        pages = [info for info in self.call("Target.getTargets")["targetInfos"] if info["type"] == "page"]
        target = pages[0]["targetId"] if pages else self.call("Target.createTarget", url="about:blank")["targetId"]
        self._session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ("Page", "Runtime", "Log", "Network"):
            self.call(f"{domain}.enable")

    def __enter__(self) -> Browser:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        os.close(self._write)
        os.close(self._read)
        try:
            os.killpg(self._process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
        self._process.wait()
        shutil.rmtree(self.profile, ignore_errors=True)

    # ---- the protocol

    def call(self, method: str, **params: Any) -> Any:
        """Send a command and return its result."""
        self._last += 1
        message: dict[str, Any] = {"id": self._last, "method": method, "params": params}
        if self._session:
            message["sessionId"] = self._session
        os.write(self._write, json.dumps(message).encode() + b"\0")
        while True:
            response = self._next(RESPONSE_S)
            if response.get("id") == self._last:
                if "error" in response:
                    is_replaced = any(text in response["error"]["message"] for text in PAGE_REPLACED)
                    raise (PageReplacedError if is_replaced else PageError)(f"{method}: {response['error']}")
                return response["result"]
            self.events.append(response)

    def _next(self, timeout_s: float) -> dict[str, Any]:
        while b"\0" not in self._buffer:
            if not select.select([self._read], [], [], timeout_s)[0]:
                raise PageError("the browser does not respond")
            data = os.read(self._read, 1 << 20)
            if not data:
                raise PageError("the browser has ended")
            self._buffer += data
        message, _, self._buffer = self._buffer.partition(b"\0")
        parsed: dict[str, Any] = json.loads(message)
        return parsed

    def _wait_for_page(self) -> None:
        """Wait until a new page is loaded and will not reload itself. The previous page may still report a load."""
        at = 0
        for event in ("Page.frameNavigated", "Page.loadEventFired"):
            while at == len(self.events) or self.events[at].get("method") != event:
                if at == len(self.events):
                    self.events.append(self._next(RESPONSE_S))
                else:
                    at += 1
        self.until(IS_FINAL)

    # ---- a page

    def open(self, url: str) -> None:
        """Navigate to a URL and wait until it is loaded, also if the page redirects at once."""
        self.events.clear()
        result = self.call("Page.navigate", url=url)
        if result.get("errorText"):
            raise PageError(f"{url}: {result['errorText']}")
        self._wait_for_page()

    def go(self, steps: int) -> None:
        """Press the browser's Back (-1) or Forward (1) button, and wait for that page."""
        history = self.call("Page.getNavigationHistory")
        entry = history["entries"][history["currentIndex"] + steps]
        self.run("window.isLeft = true")
        self.call("Page.navigateToHistoryEntry", entryId=entry["id"])
        # A page from the back/forward cache reports no load, and still has its mark.
        self.until(f"(!window.isLeft || location.href === {json.dumps(entry['url'])}) && {IS_FINAL}")

    def reload(self) -> None:
        self.events.clear()
        self.call("Page.reload")
        self._wait_for_page()

    def fill(self, selector: str, text: str) -> None:
        """Replace the text of a field by typing."""
        self.click(selector, loads=False)
        self.run(f"document.querySelector({json.dumps(selector)}).select()")
        self.type(text)

    def value(self, selector: str) -> str | None:
        value: str | None = self.run(f"document.querySelector({json.dumps(selector)})?.value")
        return value

    def shows(self, text: str, selector: str = "main") -> None:
        """Wait until an element has this text."""
        self.until(f"document.querySelector({json.dumps(selector)})?.innerText.includes({json.dumps(text)})")

    def run(self, script: str) -> Any:
        """Evaluate a JavaScript expression, also on pages that forbid scripts."""
        result = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in result:
            raise PageError(str(result["exceptionDetails"]))
        return result["result"].get("value")

    def until(self, script: str, timeout_s: float = RESPONSE_S) -> Any:
        """Wait until an expression is true."""
        return wait_until(
            lambda: self.run(script),
            lambda: f"{script}\n{self.text('body')[:2000]}",
            timeout_s=timeout_s,
            ignoring=(PageReplacedError,),
        )

    def text(self, selector: str) -> str:
        return str(self.run(f"document.querySelector({json.dumps(selector)})?.innerText ?? ''"))

    def texts(self, selector: str) -> list[str]:
        texts: list[str] = self.run(
            f"[...document.querySelectorAll({json.dumps(selector)})].map(one => one.innerText.trim())"
        )
        return texts

    def click(self, selector: str, *, loads: bool = True, count: int = 1) -> None:
        """Click an element with the mouse `count` times; with `loads`, wait for the next page."""
        self.events.clear()
        x, y = self.run(
            f"(() => {{ const element = document.querySelector({json.dumps(selector)});"
            " element.scrollIntoView({block: 'center'}); const box = element.getClientRects()[0];"
            " return [box.x + box.width / 2, box.y + box.height / 2]; })()"
        )
        for number in range(1, count + 1):
            for kind in ("mousePressed", "mouseReleased"):
                self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=number)
        if loads:
            self._wait_for_page()

    def type(self, text: str) -> None:
        self.call("Input.insertText", text=text)

    def press(self, key: str, *, loads: bool = False) -> None:
        """Press a key; with `loads`, wait for the next page."""
        self.events.clear()
        facts = {"key": key, "code": key, "windowsVirtualKeyCode": KEYS[key]}
        self.call("Input.dispatchKeyEvent", type="keyDown", **facts, **({"text": "\r"} if key == "Enter" else {}))
        self.call("Input.dispatchKeyEvent", type="keyUp", **facts)
        if loads:
            self._wait_for_page()

    def set(self, *, dark: bool = False, script: bool = True, width: int = 1200, height: int = 800) -> None:
        """Set the display preferences."""
        colours = [{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}]
        self.call("Emulation.setEmulatedMedia", features=colours)
        self.call("Emulation.setScriptExecutionDisabled", value=not script)
        self.call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 600
        )

    def complaints(self) -> list[str]:
        """The console messages since the last page: script errors and policy violations."""
        self.run("0")
        entries = [event["params"]["entry"] for event in self.events if event.get("method") == "Log.entryAdded"]
        failed = [str(event["params"]) for event in self.events if event.get("method") == "Runtime.exceptionThrown"]
        return [f"{entry['text']} {entry.get('url', '')}" for entry in entries if entry["level"] == "error"] + failed

    def screenshot(self, path: str, *, whole: bool = True) -> None:
        result = self.call("Page.captureScreenshot", captureBeyondViewport=whole)
        with open(path, "wb") as file:
            file.write(base64.b64decode(result["data"]))
