"""The checks that every request has to pass, and the security headers of every response.

1. `Host` must be a name of this server, which defeats DNS rebinding.
2. `Origin`, if sent, must be this server or its proxy, so that other sites' pages cannot call it.
3. The token, if the server has one, must be sent as a bearer token or as a Basic password.
4. The body must be within the size limit and, in a POST, be JSON.

Only the health probe `/healthz` is exempt. Errors of the routes become responses here too.
"""

import base64
import secrets
import socket
from contextlib import suppress
from urllib.parse import urlsplit

from pydantic_core import from_json
from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from planner.loading.words import quote
from planner.service import audit
from planner.service.settings import Settings
from planner.service.troubles import MEDIA_TYPE, Refusal, trouble_of

# For the reference of errors: the meaning of each code, an example and the fix.
INPUT_ERRORS = {
    "host-foreign": (
        "`Host` or `Origin` of a request is not the server's (HTTP 400, 403).",
        "the name of a reverse proxy",
        "Start the server with `--allow-host NAME`.",
    ),
    "token-wrong": (
        "A request lacks the server's token (HTTP 401).",
        "no `Authorization`",
        "Send `Authorization: Bearer TOKEN`; in a browser it is the password.",
    ),
    "body-not-json": (
        "The body of a request is not JSON, or lacks that content type (HTTP 400, 415).",
        "`curl -d @fabric.yaml`",
        "Send JSON as `application/json`, the text of the file in `instance`.",
    ),
    "body-too-large": (
        "A request has more than 10 MB (HTTP 413).",
        "a large data file",
        "Use the command line.",
    ),
}

LOOPBACK = ("127.0.0.1", "localhost", "::1")
# The content security policies of the web page, and of a report, which has inline styles.
PAGE_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
    "connect-src 'self'; base-uri 'none'; frame-ancestors 'none'"
)
REPORT_POLICY = "default-src 'none'; style-src 'unsafe-inline'; img-src data:"
USER_HEADERS = ("X-Forwarded-User", "X-Auth-Request-User", "X-Remote-User", "Remote-User")
"""The headers in which an authenticating proxy may name the user."""
LONGEST_USER = 100
"""The characters of a user name that are kept."""
SHORTEST_TOKEN = 16
"""The fewest characters that the server accepts for its token."""

_HEADERS = {
    "Content-Security-Policy": PAGE_POLICY,
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "private, no-cache",
}
_HEADERS_BY_STATUS = {
    # Basic makes a browser ask for the token, and send it with streams and downloads too.
    401: {"WWW-Authenticate": 'Basic realm="topoplan", charset="UTF-8"'},
    429: {"Retry-After": "5"},
    503: {"Retry-After": "5"},
}
_JSON_FIX = 'Send {"instance": "TEXT OF THE FILE"} with `Content-Type: application/json`.'


def answer(request: Request, error: Exception) -> Response:
    """Return the answer to a request that ended with an error, and log it without its query."""
    trouble = trouble_of(error)
    job = request.path_params.get("id")
    route = f"{request.method} {request.scope['path']}"
    audit.record("refusal", request.state.user, job, trouble.code, request=route)
    return Response(
        trouble.model_dump_json(),
        trouble.status,
        _HEADERS_BY_STATUS.get(trouble.status),
        MEDIA_TYPE,
    )


class Guard:
    """ASGI middleware: host, origin, token, and size and kind of the body."""

    def __init__(self, app: ASGIApp, settings: Settings) -> None:
        self._app = app
        self._settings = settings
        # `settings.names` are the names from `--allow-host`, such as that of a reverse proxy, and
        # `settings.host` is the address on which the server listens.
        self._proxies = {_host(name if "//" in name else f"//{name}") for name in settings.names}
        public_names = [] if settings.host in LOOPBACK else [settings.host, socket.gethostname()]
        self._hosts = {*LOOPBACK, *self._proxies, *(name.lower() for name in public_names)}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request."""
        has_response_begun = False
        # Checking the body consumes it, so it is replayed to the application from here.
        unread: list[Message] = []

        async def send_with_headers(message: Message) -> None:
            nonlocal has_response_begun
            if message["type"] == "http.response.start":
                has_response_begun = True
                headers = MutableHeaders(scope=message)
                for name, value in _HEADERS.items():
                    headers.setdefault(name, value)
            await send(message)

        async def replay_body() -> Message:
            return unread.pop() if unread else await receive()

        request = Request(scope, receive)
        request.state.user = _user(request.headers, self._settings.token)
        try:
            is_health_probe = scope["path"] == "/healthz" and request.method in ("GET", "HEAD")
            if not is_health_probe:
                server_address = scope["server"][0]  # The local address of this connection.
                self._check_host_and_origin(request.headers, server_address)
                self._check_token(request.headers)
                unread.append({"type": "http.request", "body": await self._checked_body(request)})
            await self._app(scope, replay_body, send_with_headers)
        except ClientDisconnect:
            return
        except Exception as error:
            if has_response_begun:
                raise
            await answer(request, error)(scope, receive, send_with_headers)

    def _check_host_and_origin(self, headers: Headers, server_address: str) -> None:
        fix = "If that name is meant, start the server with --allow-host NAME."
        host = headers.get("Host", "")
        if _host(f"//{host}") not in {server_address, *self._hosts}:
            raise Refusal(400, "host-foreign", f"this server is not {quote(host)}", fix)

        # The comparison includes the port: another program on this machine is another origin.
        origin = headers.get("Origin")
        if origin is None or origin.partition("://")[2] == host:
            return
        if _host(origin) not in self._proxies:
            raise Refusal(403, "host-foreign", f"pages of {quote(origin)} may not call", fix)

    def _check_token(self, headers: Headers) -> None:
        token = self._settings.token
        _, sent_token = _credentials(headers)
        if token is not None and not secrets.compare_digest(sent_token, token.encode()):
            fix = "Send `Authorization: Bearer TOKEN`; in a browser it is the password of any user."
            raise Refusal(401, "token-wrong", "the token is missing or wrong", fix)

    async def _checked_body(self, request: Request) -> bytes:
        max_bytes = self._settings.body
        body = bytearray()
        async for chunk in request.stream():
            body += chunk
            if len(body) > max_bytes:
                detail = f"the request has more than {max_bytes / 1e6:g} MB"
                fix = "Use the command line for files of this size."
                raise Refusal(413, "body-too-large", detail, fix)

        if request.method == "POST":
            _check_json(body, request.headers)
        return bytes(body)


def _check_json(body: bytearray, headers: Headers) -> None:
    """Refuse a body that is not JSON; a request with neither body nor content type passes."""
    media_type = headers.get("Content-Type", "").partition(";")[0].strip().lower()
    if (body or media_type) and media_type != "application/json":
        detail = f"the body is {quote(media_type or 'unnamed')}"
        raise Refusal(415, "body-not-json", detail, _JSON_FIX)
    if not body:
        return

    try:
        # Stricter than FastAPI's parser: no NaN, lone surrogates or unbounded nesting.
        from_json(body, allow_inf_nan=False, cache_strings=False)
    except ValueError as error:
        detail = f"the body is not JSON: {error}"
        raise Refusal(400, "body-not-json", detail, _JSON_FIX) from None


def _host(address: str) -> str:
    """Return the host name in a URL or in `//host:port`; a malformed address stays as it is."""
    with suppress(ValueError):
        return urlsplit(address).hostname or address
    return address


def _user(headers: Headers, token: str | None) -> str | None:
    """Return the user name from a proxy or else the browser, unless it may be a token."""
    basic_user, password = _credentials(headers)
    candidates = [headers[key].encode("latin1") for key in USER_HEADERS if headers.get(key)]
    # `curl -u TOKEN:`, a habit from other services, sends the token as the name. So a server with a
    # token trusts the Basic name only if a password comes with it.
    if password or token is None:
        candidates.append(basic_user)
    if not candidates:
        return None

    # The name is logged and shown to other users, so it must not reveal either end of the token.
    name = "".join(filter(str.isprintable, candidates[0].decode(errors="replace")))
    if token and (token[:SHORTEST_TOKEN] in name or token[-SHORTEST_TOKEN:] in name):
        return None
    return name.strip()[:LONGEST_USER] or None


def _credentials(headers: Headers) -> tuple[bytes, bytes]:
    """Return the user name and the token in `Authorization`; each is empty if it is not sent."""
    scheme, _, value = headers.get("Authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return b"", value.strip().encode("latin1")
    if scheme.lower() == "basic":
        with suppress(ValueError):
            user, _, password = base64.b64decode(value).partition(b":")
            return user, password
    return b"", b""
