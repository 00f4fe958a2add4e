"use strict";
// Refreshes the page every `data-refresh` seconds, and warns when it is out of date. Pages also work without it.
(() => {
  const CHECK_MS = 3000;
  const STALE_MS = 9000;
  const REQUEST_MS = 60000;
  const main = document.getElementById("main");

  // ---- updating the page in place, which preserves the selection, typed text, focus and scroll positions

  // Nodes with the same identity show the same thing. A link or a command never turns into another one.
  const identity = (node) => {
    if (!(node instanceof Element)) return node.nodeName;
    const target = node.getAttribute("name") ?? node.getAttribute("href") ?? node.querySelector(":scope > .k a")?.href;
    const text = node.matches("code") ? node.textContent : "";
    return JSON.stringify([node.nodeName, node.classList[0], node.dataset.id ?? target, text]);
  };

  // Maps new nodes to the old ones that they update: a longest common subsequence that prefers unchanged nodes.
  const match = (oldNodes, newNodes) => {
    const [oldIds, newIds] = [oldNodes.map(identity), newNodes.map(identity)];
    const best = Array.from({ length: oldNodes.length + 1 }, () => new Uint32Array(newNodes.length + 1));
    for (let i = oldNodes.length - 1; i >= 0; i--) {
      for (let j = newNodes.length - 1; j >= 0; j--) {
        const paired = oldIds[i] !== newIds[j] ? 0 : best[i + 1][j + 1] + (oldNodes[i].isEqualNode(newNodes[j]) ? 3 : 1);
        best[i][j] = Math.max(paired, best[i + 1][j], best[i][j + 1]);
      }
    }
    const pairs = new Map();
    for (let i = 0, j = 0; best[i][j] > 0; ) {
      if (best[i][j] === best[i + 1][j]) i++;
      else if (best[i][j] === best[i][j + 1]) j++;
      else pairs.set(newNodes[j++], oldNodes[i++]);
    }
    return pairs;
  };

  // Replaces only the characters that differ, so that a selection of the others stays.
  const updateText = (node, text) => {
    const shorter = Math.min(node.length, text.length);
    let [start, end] = [0, 0];
    while (start < shorter && node.data[start] === text[start]) start++;
    while (end < shorter - start && node.data.at(-1 - end) === text.at(-1 - end)) end++;
    node.replaceData(start, node.length - start - end, text.slice(start, text.length - end));
  };

  const updateAttributes = (element, source) => {
    for (const name of new Set([...element.getAttributeNames(), ...source.getAttributeNames()])) {
      const value = source.getAttribute(name);
      if (name === "open" || value === element.getAttribute(name)) continue; // the user opens and closes <details>
      if (value === null) element.removeAttribute(name);
      else element.setAttribute(name, value);
    }
  };

  const update = (node, source) => {
    if (node.isEqualNode(source)) return;
    if (!(node instanceof Element)) return updateText(node, source.data);
    updateAttributes(node, source);
    const [oldNodes, newNodes] = [[...node.childNodes], [...source.childNodes]];
    const pairs = match(oldNodes, newNodes);
    const retained = new Set(pairs.values());
    for (const child of oldNodes) if (!retained.has(child)) child.remove();
    let next = node.firstChild;
    for (const child of newNodes) {
      if (pairs.has(child)) {
        update(next, child);
        next = next.nextSibling;
      } else {
        node.insertBefore(child, next);
      }
    }
  };

  // ---- refreshing

  let refreshedAt = Date.now();
  let confirmedAt = Date.now();
  let hasFailed = false;
  let isRequesting = false;
  let timer = 0;

  // An outdated page turns grey, below the sentence in `data-lost`, which has the time of its content.
  const showStaleness = () => {
    const isStale = hasFailed || Date.now() - confirmedAt > STALE_MS;
    const banner = document.getElementById("lost");
    main.classList.toggle("old", isStale);
    if (isStale && !banner) {
      const line = document.createElement("p");
      line.id = "lost";
      line.setAttribute("role", "alert");
      line.textContent = main.dataset.lost;
      main.before(line);
    } else if (!isStale) {
      banner?.remove();
    }
  };

  // Once the session has ended, this page's URL shows the login form, which leads back here.
  const get = async (url) => {
    const response = await fetch(url, { cache: "no-store", signal: AbortSignal.timeout(REQUEST_MS) });
    if (response.headers.get("X-Session") !== "none") return response;
    location.replace(location.pathname + location.search);
    return new Promise(() => {});
  };

  // Returns false if the cluster did not respond. The page then keeps its last content.
  const refresh = async () => {
    const response = await get(location.href);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const newMain = page.getElementById("main");
    if (!newMain || (response.status === 502 && main.dataset.status !== "502")) return false;
    update(main, newMain);
    document.title = page.title;
    refreshedAt = Date.now();
    return true;
  };

  const refreshMs = () => 1000 * Number(main.dataset.refresh ?? Infinity);

  // Between refreshes, and on a page without any, this only checks that the cluster still responds.
  const check = async () => {
    if (isRequesting || document.hidden) return;
    isRequesting = true;
    try {
      const isDue = Date.now() - refreshedAt >= refreshMs();
      hasFailed = !(isDue ? await refresh() : (await get("/alive")).status === 204);
    } catch {
      hasFailed = true;
    }
    if (!hasFailed) confirmedAt = Date.now();
    isRequesting = false;
    showStaleness();
    schedule();
  };

  const schedule = () => {
    clearTimeout(timer);
    const dueInMs = refreshedAt + refreshMs() - Date.now();
    timer = setTimeout(check, hasFailed ? CHECK_MS : Math.min(CHECK_MS, dueInMs));
  };

  if (main.dataset.refresh || document.querySelector("nav [aria-current=page]")) {
    setInterval(showStaleness, 250);
    document.addEventListener("visibilitychange", () => {
      showStaleness();
      check();
    });
    schedule();
  }

  // ---- typed text, which this tab keeps through a reload and a login

  // The form's URL names the key and the revision from which the text began.
  const editor = document.querySelector("form.edit textarea");
  if (editor) {
    const name = JSON.stringify([document.querySelector(".who span")?.textContent, editor.form.action]);
    editor.value = sessionStorage.getItem(name) ?? editor.value;
    editor.addEventListener("input", () => {
      sessionStorage.removeItem(name); // If the storage is full, an older text must not stay.
      sessionStorage.setItem(name, editor.value);
    });
  }
  document.querySelector("form.who")?.addEventListener("submit", () => sessionStorage.clear());

  // ---- the Copy button

  // `data-copy` is the text as JSON, because HTML cannot hold every character.
  const copy = async (button) => {
    const text = JSON.parse(button.dataset.copy);
    try {
      await navigator.clipboard.writeText(text);
    } catch {
      const fill = (event) => {
        event.clipboardData.setData("text/plain", text);
        event.preventDefault();
      };
      document.addEventListener("copy", fill, { once: true });
      document.execCommand("copy");
    }
    if (button.textContent === button.dataset.done) return;
    const label = button.textContent;
    button.textContent = button.dataset.done;
    setTimeout(() => (button.textContent = label), 1500);
  };
  document.addEventListener("click", (event) => {
    const button = event.target.closest("[data-copy]");
    if (button) copy(button);
  });
  document.documentElement.classList.add("scripted");
})();
