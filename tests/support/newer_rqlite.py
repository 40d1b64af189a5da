"""A proxy that makes an older node behave like rqlite v10.11.2. It follows that version's source."""

import json
import re

from tests.support.proxy import Proxy, is_write

# SQLite's result codes, by a part of the error's text.
CODES = {"not authorized": 23, "constraint failed": 19}
# A node compresses a request if one statement has this many bytes. Only newer nodes also count its parameters.
COMPRESSED = 4096
CHECKS = re.compile(r"\b(pragma[ _])(integrity|quick)_check\b", re.IGNORECASE)
WITHOUT_COUNTS = re.compile(r"\s*(CREATE|DROP|ALTER|BEGIN|COMMIT|SELECT)\b", re.IGNORECASE)


class NewerRqlite(Proxy):
    """Refuses checks of the file, adds `error_v2`, drops the counts of idle statements, and compresses the log."""

    def adapt_request(self, exchange):
        if not is_write(exchange) or not (statements := statements_of(exchange)):
            return exchange.body
        for statement in statements:
            if sum(len(part) for part in statement if isinstance(part, str)) >= COMPRESSED:
                # Spaces make the older node compress the request too.
                at = text_position(statement)
                statement[at] = statement[at].rjust(COMPRESSED)
                return json.dumps(statements, ensure_ascii=False).encode()
        return exchange.body

    def adapt_reply(self, exchange, body):
        statements = statements_of(exchange)
        if exchange.status != 200 or not statements:
            return body
        reply = json.loads(body)
        results = reply["results"]
        before = list(results)
        for at, (statement, result) in enumerate(zip(statements, before, strict=False)):
            results[at] = newer_result(statement[text_position(statement)], result, is_write(exchange))
        return body if results == before else json.dumps(reply, separators=(",", ":")).encode()


def statements_of(exchange):
    """Return the statements of a request as lists, or nothing if it has no valid ones."""
    if not exchange.path.startswith(("/db/execute", "/db/query", "/db/request")):
        return []
    try:
        statements = [[one] if isinstance(one, str) else one for one in json.loads(exchange.body)]
        return statements if all(isinstance(one[text_position(one)], str) for one in statements) else []
    except ValueError, TypeError, LookupError:
        return []


def text_position(statement):
    """Return the position of the SQL. `true` before it asks for rows."""
    return int(statement[0] is True)


def newer_result(sql, result, may_write):
    if CHECKS.search(sql) and not may_write:
        result = {"error": "not authorized"}
    if text := result.get("error"):
        code = next((code for part, code in CODES.items() if part in text), 1)
        return result | {"error_v2": {"message": text, "sqlite": {"code": code, "extended_code": code}}}
    if "rows_affected" not in result or WITHOUT_COUNTS.match(sql):
        return {name: value for name, value in result.items() if name not in ("last_insert_id", "rows_affected")}
    return result
