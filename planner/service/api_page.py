"""Renders the OpenAPI document as one HTML page, which needs no script and no internet."""

import json
from collections.abc import Iterable, Iterator, Mapping
from html import escape
from typing import Any, NamedTuple

from planner.results.writing.notebook import with_code

Json = Mapping[str, Any]

_PAGE = """<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>HTTP API · topoplan</title>
<link rel="icon" href="static/icon.svg">
<link rel="stylesheet" href="static/style.css">
</head>
<body>
<header>
<a class="brand" href="./"><img src="static/icon.svg" alt="">topoplan</a>
<a href="v1/openapi.json">OpenAPI document</a>
</header>
<main class="api">
<h1>HTTP API</h1>
<p>Requests are JSON. A solve or a study is a job: start it with <code>POST</code>, read its
<code>events</code> until it ends, and then fetch its <code>result</code> or <code>table</code>.</p>
{content}
</main>
</body>
</html>
"""


class Route(NamedTuple):
    """An operation of an OpenAPI document."""

    name: str
    """The method and the path: `GET /v1/health`."""
    summary: str
    details: str
    operation: Json


def routes_by_tag(document: Json) -> dict[str, list[Route]]:
    """Return the routes of each subject, such as `solves`."""
    groups: dict[str, list[Route]] = {}
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            summary, _, details = operation["description"].partition("\n\n")
            route = Route(f"{method.upper()} {path}", " ".join(summary.split()), details, operation)
            groups.setdefault(operation["tags"][0], []).append(route)
    return groups


def api_page(document: Json) -> str:
    """Return the page: the routes, the errors that they share, and the schemas."""
    parts = []
    if "security" in document:
        parts.append("<p>Send the token as <code>Authorization: Bearer TOKEN</code>.</p>")

    errors: dict[str, Json] = {}
    for tag, routes in routes_by_tag(document).items():
        parts.append(f"<h2>{escape(tag.capitalize())}</h2>")
        for route in routes:
            parts += _route(route)
            responses = route.operation["responses"].items()
            errors |= {status: response for status, response in responses if int(status) >= 400}

    parts += ["<h2>Errors</h2>", _list("", map(_response, errors, errors.values()))]
    parts.append("<h2>Schemas</h2>")
    for name, schema in document["components"]["schemas"].items():
        parts.append(f'<h3 id="{escape(name)}">{escape(schema.get("title", name))}</h3>')
        parts.append(f"<p>{with_code(schema.get('description', ''))}</p>")
        parts.append(_list("", _fields(schema)) or f"<p>{_type(schema)}</p>")
    return _PAGE.format(content="\n".join(parts))


def _route(route: Route) -> Iterator[str]:
    """Yield a folded section with the parameters, the body and the successful responses."""
    operation = route.operation
    yield f"<details><summary><code>{escape(route.name)}</code>"
    yield f"<span>{with_code(route.summary)}</span></summary><p>{with_code(route.details)}</p>"

    for place in ("path", "query", "header"):
        parameters = [
            _field(parameter["name"], parameter["schema"], is_required=parameter["required"])
            for parameter in operation.get("parameters", ())
            if parameter["in"] == place
        ]
        yield _list(f"In the {place}", parameters)
    yield _list("Body", _bodies(operation.get("requestBody", {})))

    responses = operation["responses"].items()
    successes = [_response(status, response) for status, response in responses if int(status) < 400]
    yield _list("Response", successes)
    yield "</details>"


def _response(status: str, response: Json) -> str:
    text = f"<code>{status}</code> {' or '.join(_bodies(response))}"
    if int(status) >= 400:
        text += f"<br>{with_code(response['description'])}"
    return text


def _bodies(message: Json) -> Iterator[str]:
    for media_type, body in message.get("content", {}).items():
        yield f"{_type(body['schema'])} <small>as {escape(media_type)}</small>"


def _fields(schema: Json) -> Iterator[str]:
    for name, field in schema.get("properties", {}).items():
        yield _field(name, field, is_required=name in schema.get("required", ()))


def _field(name: str, schema: Json, *, is_required: bool) -> str:
    kind = _type(schema)
    if is_required:
        kind += "; required"
    elif "default" in schema:
        kind += f"; default {_literal(schema['default'])}"
    meaning = with_code(schema.get("description", ""))
    return f"<code>{escape(name)}</code> <small>({kind})</small> {meaning}"


def _type(schema: Json) -> str:
    """Return a type in words, with links to the schemas that it names."""
    if "$ref" in schema:
        name = escape(schema["$ref"].rpartition("/")[2])
        # Classes of one name are told apart by a prefix, as in `planner__api__Row`.
        return f'<a href="#{name}">{name.rpartition("__")[2]}</a>'
    if alternatives := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(dict.fromkeys(map(_type, alternatives)))
    if "enum" in schema:
        return " or ".join(map(_literal, schema["enum"]))
    if "const" in schema:
        return _literal(schema["const"])

    if "prefixItems" in schema:
        return f"[{', '.join(map(_type, schema['prefixItems']))}]"
    if schema.get("items"):
        return f"array of {_type(schema['items'])}"
    if isinstance(values := schema.get("additionalProperties"), Mapping):
        return f"object of {_type(values)}"
    return escape(str(schema.get("type", "any value")))


def _literal(value: Any) -> str:
    return f"<code>{escape(json.dumps(value))}</code>"


def _list(title: str, items: Iterable[str]) -> str:
    """Return a list under its title; nothing without items."""
    entries = "".join(f"<li>{item}</li>" for item in items)
    if not entries:
        return ""
    heading = f"<h4>{title}</h4>" if title else ""
    return f"{heading}<ul>{entries}</ul>"
