"""Lists an S3 bucket without obstore, which fails the whole listing if one object has a name like `a//b`.

Such objects belong to other tools, and must not prevent a restore.
Source: the S3 API reference, ListObjectsV2 and Signature Version 4.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import quote, unquote_plus, urlencode, urlsplit
from urllib.request import Request, urlopen
from xml.etree import ElementTree

from balsad.balsadm.backup.targets import Item

_EMPTY_SHA256: Final = hashlib.sha256().hexdigest()
_TIMEOUT_S: Final = 60


@dataclass(frozen=True, slots=True)
class S3Listing:
    """One target in a bucket, with what is needed to sign requests for it. obstore is the usual S3 library."""

    bucket_url: str
    region: str
    root: str
    """The target's prefix in the bucket: empty, or ending in a slash."""
    keys: Mapping[str, Any] = field(repr=False)
    """The credentials: `access_key_id`, `secret_access_key` and, for temporary ones, `token`."""

    def items(self, prefix: str) -> Iterator[Item]:
        """Yield the target's objects whose names begin with `prefix`. Raises OSError and ElementTree.ParseError.

        Names that balsadm cannot have written are skipped: unprintable ones, and those with an empty, `.` or `..` part.
        """
        query = {"list-type": "2", "encoding-type": "url", "prefix": self.root + prefix}
        while True:
            url = f"{self.bucket_url}?{urlencode(sorted(query.items()), quote_via=quote)}"
            request = Request(url, headers=self.signed_headers(url, datetime.now(UTC)))
            with urlopen(request, timeout=_TIMEOUT_S) as response:
                page = ElementTree.fromstring(response.read())
            # `{*}` matches any XML namespace. Keys are URL-encoded only if the server confirms that in EncodingType.
            for entry in page.iterfind("{*}Contents"):
                key = entry.findtext("{*}Key", "")
                name = (unquote_plus(key) if page.findtext("{*}EncodingType") else key).removeprefix(self.root)
                if name.isprintable() and not {"", ".", ".."} & set(name.split("/")):
                    time = entry.findtext("{*}LastModified")
                    modified = datetime.fromisoformat(time).timestamp() if time else 0
                    yield Item(name, int(entry.findtext("{*}Size", "0")), entry.findtext("{*}ETag", ""), modified)
            if page.findtext("{*}IsTruncated") != "true":
                return
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")

    def signed_headers(self, url: str, now: datetime) -> dict[str, str]:
        """The headers of a GET request. The query of `url` must be sorted and percent-encoded."""
        parts, stamp = urlsplit(url), now.strftime("%Y%m%dT%H%M%SZ")
        headers = {"host": parts.netloc, "x-amz-content-sha256": _EMPTY_SHA256, "x-amz-date": stamp}
        if self.keys.get("token"):
            headers["x-amz-security-token"] = self.keys["token"]
        # Signature Version 4 has three steps. First, describe the request in a canonical form. The headers must be
        # sorted by name, as they are above.
        names = ";".join(headers)
        lines = [f"{name}:{value}" for name, value in headers.items()]
        request = "\n".join(["GET", parts.path or "/", parts.query, *lines, "", names, _EMPTY_SHA256])
        # Second, make the text to sign from the hash of that description. The scope begins with the date.
        scope = f"{stamp[:8]}/{self.region}/s3/aws4_request"
        signed = "\n".join(["AWS4-HMAC-SHA256", stamp, scope, hashlib.sha256(request.encode()).hexdigest()])
        # Third, derive a key from the secret by one HMAC for each part of the scope. The last HMAC signs the text.
        digest = f"AWS4{self.keys['secret_access_key']}".encode()
        for part in (*scope.split("/"), signed):
            digest = hmac.digest(digest, part.encode(), "sha256")
        credential = f"Credential={self.keys['access_key_id']}/{scope}"
        authorization = f"AWS4-HMAC-SHA256 {credential}, SignedHeaders={names}, Signature={digest.hex()}"
        return {**headers, "authorization": authorization}
