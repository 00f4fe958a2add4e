"""Object stores: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`, by the package obstore.

Credentials come from the cluster file, from the usual variables (AWS_ACCESS_KEY_ID and the like), or from the profile
that the file names. The instance metadata service is used only with `credentials = "instance"`. Missing credentials
are an error.

S3-compatible stores differ. After a store rejects a request, the target adapts for the rest of the run: it sends a
checksum, deletes objects one by one, or checks a name before writing it if the store has no conditional writes.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import timedelta
from functools import partial
from http.client import HTTPException
from itertools import chain
from typing import Any, Final, TypeVar

from balsad.balsadm.backup.targets import PAGE_ITEMS, STORED_BYTES_MAX, Item, Target
from balsad.balsadm.backup.targets.retries import Retries
from balsad.balsadm.base.problem import USAGE, Problem, extra_package
from balsad.balsadm.base.text_files import read_text
from balsad.balsadm.config.target_kinds import AWS_PROFILES, INSTANCE, kind_of

T = TypeVar("T")
Items = list[Item]
_RETRY: Final = {"max_retries": 4}
_QUICK_RETRY: Final = {"max_retries": 1, "retry_timeout": timedelta(seconds=1)}
"""For a request that fails at once, as on a reused connection: MinIO resets one after it has rejected a write."""
_DELETED_AT_ONCE: Final = 500
VIRTUAL: Final = "virtual"
_CONFLICTS_MAX: Final = 6
_CONFLICT_S: Final = 0.2


def open_s3(url: str, settings: Mapping[str, Any], environ: Mapping[str, str], *, patient: bool = True) -> Target:
    return open_objects("s3", url.strip().partition("://")[2], settings, environ, patient=patient)


def open_gcs(url: str, settings: Mapping[str, Any], environ: Mapping[str, str], *, patient: bool = True) -> Target:
    return open_objects("gs", url.strip().partition("://")[2], settings, environ, patient=patient)


def open_azure(url: str, settings: Mapping[str, Any], environ: Mapping[str, str], *, patient: bool = True) -> Target:
    return open_objects("az", url.strip().partition("://")[2], settings, environ, patient=patient)


def open_objects(
    scheme: str, place: str, settings: Mapping[str, Any], environ: Mapping[str, str], *, patient: bool = True
) -> Target:
    """Open the bucket and prefix in `place`, without a request. Raises Problem without credentials or the package.

    Without `patient`, requests have short timeouts and are hardly retried.
    """
    url = f"{scheme}://{place}"
    bucket, _, prefix = place.partition("/")
    if not bucket:
        raise Problem("target-scheme", code=USAGE, url=url)
    options = {"s3": s3_options, "gs": gcs_options, "az": azure_options}[scheme](url, settings, environ)
    if scheme == "s3" and _choice(settings, "addressing", ("path", VIRTUAL)) == VIRTUAL:
        options |= _virtual_host(options, bucket)
    extra_package("obstore", "objects", url)
    from obstore import store
    from obstore.exceptions import BaseError

    store_class: Any = {"s3": store.S3Store, "gs": store.GCSStore, "az": store.AzureStore}[scheme]
    endpoint = str(options.get("endpoint") or options.get("base_url") or "")
    connect_timeout, request_timeout = ("10s", "300s") if patient else ("2s", "4s")
    client = {
        "connect_timeout": connect_timeout,
        "timeout": request_timeout,
        "allow_http": endpoint.startswith("http:"),
    }

    def make(*, retries: bool = True, **more: Any) -> Any:
        """Create an obstore store with `more` options. Without `retries`, it never repeats a request by itself."""
        all_options = {**options, **more}
        place: dict[str, Any] = {"prefix": prefix.strip("/") or None, "client_options": client}
        place["retry_config"] = (_RETRY if patient else _QUICK_RETRY) if retries else {"max_retries": 0}
        try:
            return store_class(bucket, **place, **all_options)
        except BaseError as error:
            # obstore has only parsed the settings; it has sent no request yet.
            if "No CA certificates" in str(error):
                raise Problem("no-ca-certificates", code=USAGE, url=url) from error
            source = _source(scheme, settings, environ)
            raise Problem("bad-credentials", code=USAGE, url=url, source=source, reason=_summary(error)) from error

    # Only S3 with explicit keys has a provider. The direct listing needs those keys to sign its requests.
    list_directly = _s3_listing(options, bucket, prefix) if "credential_provider" in options else None
    return ObjectTarget(url, make, list_directly, patient=patient)


def _s3_listing(options: Mapping[str, Any], bucket: str, prefix: str) -> Callable[[str], list[Item]]:
    """Return a function that lists the bucket without obstore, for names that obstore rejects as invalid paths."""

    def list_items(name_prefix: str) -> list[Item]:
        from balsad.balsadm.backup.targets.s3_listing import S3Listing

        endpoint = str(options.get("endpoint", "")).rstrip("/")
        if endpoint and options.get("virtual_hosted_style_request"):
            bucket_url = f"{endpoint}/"
        else:
            bucket_url = (endpoint or f"https://s3.{region}.amazonaws.com") + f"/{bucket}"
        return list(S3Listing(bucket_url, region, root, options["credential_provider"]()).items(name_prefix))

    region = options["region"]
    root = f"{prefix.strip('/')}/".lstrip("/")
    return list_items


def _virtual_host(options: Mapping[str, Any], bucket: str) -> dict[str, Any]:
    """The bucket in the host's name instead of the path."""
    changed: dict[str, Any] = {"virtual_hosted_style_request": True}
    if endpoint := options.get("endpoint"):
        scheme, _, host = endpoint.partition("://")
        with_bucket = endpoint if host.startswith(f"{bucket}.") else f"{scheme}://{bucket}.{host}"
        changed |= {name: with_bucket for name in ("endpoint", "aws_endpoint_url_s3") if name in options}
    return changed


def _source(scheme: str, settings: Mapping[str, Any], environ: Mapping[str, str]) -> str:
    """Return the name of the setting, profile, file or variable that has supplied the credentials, for an error."""
    if scheme == "s3":
        return str(settings.get("profile") or ("access-key-id" if "access-key-id" in settings else "AWS_ACCESS_KEY_ID"))
    if scheme == "gs":
        return str(settings.get("service-account") or environ.get("GOOGLE_APPLICATION_CREDENTIALS"))
    return str(settings.get("account-key-file") or "AZURE_STORAGE_ACCOUNT_KEY")


def s3_options(url: str, settings: Mapping[str, Any], environ: Mapping[str, str]) -> dict[str, Any]:
    """The package's options for an S3 bucket, without network access. Raises Problem."""
    address = {**settings, **kind_of("s3://").address_from_environment(settings, environ)}
    options: dict[str, Any] = {"region": address.get("region") or "us-east-1"}
    if endpoint := address.get("endpoint"):
        options |= {"endpoint": endpoint, "virtual_hosted_style_request": False}
        if environ.get("AWS_ENDPOINT_URL_S3"):
            # The package reads this variable, too, and would prefer it.
            options["aws_endpoint_url_s3"] = endpoint
    if checksum := _choice(settings, "checksum", ("sha256", "crc64nvme")):
        options["checksum_algorithm"] = checksum
    if settings.get("credentials") == INSTANCE:
        return options
    keys = _s3_keys(url, settings, environ)
    # A function instead of three settings: then no variable that was intended for other keys is mixed in.
    return options | {"credential_provider": lambda: keys}


def _choice(settings: Mapping[str, Any], name: str, known: Sequence[str]) -> str:
    """A setting that has few values; empty without it. Raises Problem."""
    value = str(settings.get(name, ""))
    if value and value not in known:
        raise Problem("setting-choice", code=USAGE, name=name, value=value, known=", ".join(known))
    return value


def _s3_keys(url: str, settings: Mapping[str, Any], environ: Mapping[str, str]) -> dict[str, Any]:
    key, secret, token = settings.get("access-key-id"), settings.get("secret-access-key"), None
    if path := settings.get("secret-access-key-file"):
        secret = read_text(path).strip()
    if not key and settings.get("profile"):
        profile = _profile(settings["profile"], environ)
        names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
        key, secret, token = (profile.get(name) for name in names)
    if not key:
        names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
        key, secret, token = (environ.get(name) for name in names)
    if not key or not secret:
        variables = "AWS_ACCESS_KEY_ID,AWS_SECRET_ACCESS_KEY,AWS_REGION,AWS_ENDPOINT_URL"
        raise Problem(
            "no-credentials", code=USAGE, url=url, names="access-key-id, AWS_ACCESS_KEY_ID", variables=variables
        )
    return {"access_key_id": key, "secret_access_key": secret, "token": token or None, "expires_at": None}


def _profile(name: str, environ: Mapping[str, str]) -> Mapping[str, str]:
    import configparser

    path = AWS_PROFILES.path(environ)
    parser = configparser.ConfigParser(interpolation=None)
    try:
        parser.read_string(read_text(path))
        return parser[name]
    except (configparser.Error, KeyError) as error:
        raise Problem("no-profile", code=USAGE, name=name, path=path) from error


def profile_text(name: str, environ: Mapping[str, str]) -> str:
    """A credentials file with that profile alone, for another machine. Raises Problem."""
    lines = [f"{key} = {value}" for key, value in _profile(name, environ).items()]
    return "\n".join([f"[{name}]", *lines]) + "\n"


def gcs_options(url: str, settings: Mapping[str, Any], environ: Mapping[str, str]) -> dict[str, Any]:
    """obstore's options for Google Cloud Storage, with a service account's file. Raises Problem."""
    options: dict[str, Any] = {"base_url": settings["endpoint"]} if settings.get("endpoint") else {}
    if settings.get("credentials") == INSTANCE:
        return options
    path = settings.get("service-account") or environ.get("GOOGLE_APPLICATION_CREDENTIALS")
    if not path:
        names = "service-account, GOOGLE_APPLICATION_CREDENTIALS"
        raise Problem("no-credentials", code=USAGE, url=url, names=names, variables="GOOGLE_APPLICATION_CREDENTIALS")
    return options | {"service_account_key": read_text(path)}


def azure_options(url: str, settings: Mapping[str, Any], environ: Mapping[str, str]) -> dict[str, Any]:
    """obstore's options for Azure, with a storage account and its key. Raises Problem."""
    account = settings.get("account") or environ.get("AZURE_STORAGE_ACCOUNT_NAME")
    options: dict[str, Any] = {"account_name": account}
    if settings.get("endpoint"):
        options["endpoint"] = settings["endpoint"]
    if settings.get("credentials") == INSTANCE:
        return options
    path = settings.get("account-key-file")
    key = read_text(path).strip() if path else environ.get("AZURE_STORAGE_ACCOUNT_KEY")
    if not account or not key:
        names = "account, account-key-file, AZURE_STORAGE_ACCOUNT_KEY"
        variables = "AZURE_STORAGE_ACCOUNT_NAME,AZURE_STORAGE_ACCOUNT_KEY"
        raise Problem("no-credentials", code=USAGE, url=url, names=names, variables=variables)
    return options | {"account_key": key}


class ObjectTarget:
    """Implements `Target` for a bucket. Without `patient`, failed requests are given up early."""

    def __init__(
        self,
        url: str,
        make: Callable[..., Any],
        list_directly: Callable[[str], list[Item]] | None = None,
        *,
        patient: bool = True,
    ) -> None:
        """`make` creates obstore's store with additional options. `list_directly` lists where obstore cannot."""
        import obstore
        from obstore import exceptions

        self.url = url
        self._make = make
        self._options: dict[str, Any] = {}
        """The options that were added to adapt to this store."""
        self._store = make()
        self._write_store: Any = None
        """It repeats no request, because `Retries` must know whether a write was sent twice."""
        self._package: Any = obstore
        self._errors: Any = exceptions
        self._list_directly = list_directly
        self._retries = Retries(_is_network_fault, patient=patient)
        self.is_exclusive = True
        """Whether the store supports conditional writes, which fail if the name exists. Assumed until it rejects one.
        """
        self.is_versioned = False
        """Whether the bucket keeps old versions of objects. It is known after the first write."""

    def _call(self, request: Callable[[Any, Any], T]) -> T:
        """Run `request` with the obstore module and the store, and retry it after network faults.

        Raises Problem, and FileNotFoundError where there is no object.
        """

        def attempt() -> T:
            try:
                return request(self._package, self._store)
            except FileNotFoundError:
                raise
            except self._errors.BaseError as error:
                raise self._problem(error) from error

        return self._retries.call(attempt)

    def put_new(self, name: str, data: bytes) -> bool:
        return self._retries.put_new(name, data, partial(self._create, name, data), self.get)

    def _create(self, name: str, data: bytes) -> bool:
        """Write an object unless it exists. The write is repeated after a conflict, and after adapting to the store."""
        for attempt in range(_CONFLICTS_MAX):
            if not self.is_exclusive and self._exists(name):
                return False
            mode = "create" if self.is_exclusive else "overwrite"
            store = self._write_store = self._write_store or self._make(retries=False, **self._options)
            try:
                result = self._package.put(store, name, data, mode=mode, use_multipart=False)
                # Google reports a generation for every object, so its setting cannot be seen here.
                self.is_versioned = result.get("version") not in (None, "null") and not self.url.startswith("gs:")
                return True
            except self._errors.AlreadyExistsError:
                # S3 also reports this for two concurrent writes, of which neither may have succeeded.
                if self._exists(name):
                    return False
                time.sleep(_CONFLICT_S * attempt)
            except (self._errors.BaseError, FileNotFoundError) as error:
                # If another thread has already adapted the options and replaced the store, just retry with the new one.
                if store is self._write_store and not self._adapts(error):
                    raise self._problem(error) from error
        raise Problem("target", url=self.url, reason=f"409 Conflict: {name}")

    def _adapts(self, error: Exception) -> bool:
        """Adapt to a store that rejected a request. Returns whether a retry makes sense."""
        text = str(error)
        if _TRANSIENT_CODE.search(text):
            return False
        if _WANTS_CHECKSUM.search(text) and "checksum_algorithm" not in self._options:
            self._options["checksum_algorithm"] = "sha256"
        elif ("501 Not Implemented" in text or "If-None-Match" in text) and self.is_exclusive:
            self.is_exclusive = False
        else:
            return False
        self._write_store = None  # the next write creates it with the new options
        return True

    def _exists(self, name: str) -> bool:
        try:
            self._call(lambda package, store: package.head(store, name))
        except FileNotFoundError:
            return False
        return True

    def get(self, name: str, bytes_max: int = STORED_BYTES_MAX) -> bytes | None:
        def read(package: Any, store: Any) -> bytes:
            response = package.get(store, name)
            return b"" if response.meta["size"] > bytes_max else bytes(response.bytes())

        try:
            return self._call(read)
        except FileNotFoundError:
            return None

    def get_range(self, name: str, start: int, length: int) -> bytes:
        try:
            return self._call(lambda package, store: bytes(package.get_range(store, name, start=start, length=length)))
        except FileNotFoundError as error:
            raise Problem("target", url=self.url, reason=f"404 Not Found: {name}") from error

    def list(self, prefix: str = "") -> list[Item]:
        return sorted((item for page in self.pages(prefix, "") for item in page), key=lambda item: item.name)

    def pages(self, prefix: str, after: str) -> Iterator[Items]:
        """Yield the files with this prefix whose names follow `after`, one page at a time.

        obstore lists only whole directories, starting after an offset. So this lists the prefix's directory from just
        before the prefix, drops the other names, and stops once it has passed the prefix.
        """
        directory, _, rest = prefix.rpartition("/")
        just_before_prefix = prefix[:-1] if rest else ""
        offset = max(after, just_before_prefix).rstrip("/")

        def begin(package: Any, store: Any) -> Iterator[Any]:
            """Start the listing and fetch its first page, so that `_call` can retry that request."""
            listing = iter(package.list(store, directory or None, offset=offset or None, chunk_size=PAGE_ITEMS))
            return chain([next(listing, [])], listing)

        try:
            for entries in self._call(begin):
                names = [entry["path"] for entry in entries]
                page = [
                    Item(name, entry["size"], entry["e_tag"] or "", entry["last_modified"].timestamp())
                    for name, entry in zip(names, entries, strict=True)
                    if name.startswith(prefix) and name > after
                ]
                if page:
                    yield page
                if names != sorted(names):
                    continue  # A store that lists in another order is read to the end.
                # `after` advances, so that the direct listing below would not repeat what was already yielded.
                after = max([after, *names[-1:]])
                if after[: len(prefix)] > prefix:  # the listing has passed all names with the prefix
                    return
        except (Problem, self._errors.BaseError, FileNotFoundError) as error:
            # `_call` has wrapped an error of the first page in a Problem. Later pages raise obstore's own.
            cause = error.__cause__ if isinstance(error, Problem) else error
            if isinstance(cause, self._errors.InvalidPathError):
                yield [item for item in self._list_despite_odd_name(prefix, cause) if item.name > after]
            elif isinstance(error, Problem):
                raise
            else:
                raise self._problem(error) from error

    def _list_despite_odd_name(self, prefix: str, error: Exception) -> Items:
        """List a prefix below which obstore has rejected an object's name. Raises Problem if there is no other way."""
        problem = Problem("target-odd-name", url=self.url, reason=_summary(error))
        if self._list_directly is None:
            raise problem from error
        try:
            return self._list_directly(prefix)
        except (OSError, HTTPException, SyntaxError, ValueError) as second_error:
            raise problem from second_error

    def delete(self, names: Sequence[str]) -> None:
        for at in range(0, len(names), _DELETED_AT_ONCE):
            self._retries.call(partial(self._delete_batch, [*names[at : at + _DELETED_AT_ONCE]]))

    def _delete_batch(self, names: Sequence[str]) -> None:
        """Delete these objects in one request, or one by one if the store requires that."""
        try:
            self._package.delete(self._store, names)
        except FileNotFoundError:
            # Google and Azure report a missing object as an error, and obstore then abandons the rest of the batch.
            if len(names) > 1:
                for name in names:
                    self._delete_batch([name])
        except self._errors.BaseError as error:
            if "501 Not Implemented" not in str(error) or "disable_bulk_delete" in self._options:
                raise self._problem(error) from error
            self._options["disable_bulk_delete"] = True
            self._store = self._make(**self._options)
            self._delete_batch(names)

    def check(self, *, is_new: bool = False) -> None:
        """Test access to the bucket by listing one page of a small directory. Raises Problem."""
        next(self.pages("claims/", ""), None)

    def _problem(self, error: Exception) -> Problem:
        """Classify an error of obstore by its HTTP status and its text."""
        text = str(error)
        status = _STATUS.search(text)
        message = _summary(error)
        if _WANTS_VIRTUAL_HOST.search(text):
            return Problem("target-addressing", code=USAGE, url=self.url, reason=message)
        if "InvalidObjectState" in text or "BlobArchived" in text:
            return Problem("target-archived", url=self.url)
        if (status and status[1] == "507") or _IS_FULL.search(text):  # Ceph and B2 respond with 403
            return Problem("target-full", url=self.url, reason=message)
        if (status and status[1] in ("401", "403")) or "AccessDenied" in text:
            return Problem("target-not-permitted", code=USAGE, url=self.url, reason=message)
        if (status and status[1] == "404") or "NoSuchBucket" in text:
            return Problem("no-bucket", url=self.url, reason=message)
        return Problem("target", url=self.url, reason=message)


_WANTS_CHECKSUM: Final = re.compile(r"400 Bad Request.*(checksum|Content-MD5)", re.DOTALL | re.IGNORECASE)
_IS_FULL: Final = re.compile(r"QuotaExceeded|storage cap exceeded", re.IGNORECASE)
_TRANSIENT_STATUSES: Final = ("408", "429", "500", "502", "503", "504")
_TRANSIENT_CODE: Final = re.compile(
    r"<Code>(RequestTimeout(Exception)?|IncompleteBody|BadDigest|XAmzContentSHA256Mismatch|Md5Mismatch|OperationAborted"
    r"|PriorRequestNotComplete|SlowDown|Throttling(Exception)?|RequestThrottled|RequestLimitExceeded)</Code>"
)
"""Errors with a status of 4xx that pass: the upload has stalled or was garbled, or the store is busy."""
_WANTS_VIRTUAL_HOST: Final = re.compile(r"DomainForbidden|virtual.hosted", re.IGNORECASE)
_STATUS: Final = re.compile(r"status code: (\d+)([ \w-]*)")
_FAILED_REQUEST: Final = re.compile(r"Error performing [A-Z]+ (\w+://[^/\s]+).*? - (?:HTTP error: )?", re.DOTALL)
_MESSAGE: Final = re.compile(r"""<Message>([^<\n]+)|"message": ?"([^"]+)""")


def _is_network_fault(error: BaseException | None) -> bool:
    from obstore.exceptions import GenericError

    status = _STATUS.search(str(error))
    if _TRANSIENT_CODE.search(str(error)):
        return True
    return isinstance(error, GenericError) and (status is None or status[1] in _TRANSIENT_STATUSES)


def _summary(error: Exception) -> str:
    """An error of obstore as one line, without the XML and debug output."""
    text = str(error).split("\n\nDebug source")[0].strip()
    request, status, message = _FAILED_REQUEST.search(text), _STATUS.search(text), _MESSAGE.search(text)
    if request and status:
        status_text = f"{status[1]}{status[2]}".strip()
        first = (message[1] or message[2]).partition(". ")[0].rstrip(".") if message else ""
        return f"{request[1]}: {status_text}" + (f", {first}" if first else "")
    if request:
        return f"{request[1]}: {' '.join(text[request.end() :].split())}"[:300]
    return " ".join(text.split()).rpartition(" error: ")[2].rstrip(".")[:300]
