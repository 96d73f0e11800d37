"""An OAuth provider with the client credentials grant and the authorization code flow.

identity_provider.py DIR PORT

Serves http://localhost:PORT, and leaves its keys in DIR/keys.json and a token for `ann` in DIR/token.
The scope `short` yields tokens that live for four seconds, and `other` tokens for another audience.
GET /issued returns the number of tokens of the scope `short`.
"""

import base64
import hashlib
import html
import http.server
import json
import pathlib
import secrets
import sys
import threading
import urllib.parse

from idp import Key, text
from talk import say, told

DIRECTORY, PORT = pathlib.Path(sys.argv[1]), int(sys.argv[2])
KEY = Key(DIRECTORY, "provider")
CLIENTS = {"tool": "tool-secret", "console": "console-secret"}

# The parameters of each authorization request whose code has not been redeemed.
codes: dict[str, dict[str, str]] = {}
scopes_issued: list[str] = []


class Provider(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        if url.path != "/authorize":
            self.respond(200, "text/plain", str(scopes_issued.count("short")))
            return
        query, code = dict(urllib.parse.parse_qsl(url.query)), secrets.token_hex()
        codes[code] = query
        callback = f"{query['redirect_uri']}?code={code}&state={query['state']}"
        self.respond(200, "text/html", f'<a href="{html.escape(callback)}">Continue as ann</a>')

    def do_POST(self) -> None:
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        client, _, secret = base64.b64decode(self.headers["Authorization"].split()[1]).decode().partition(":")
        if CLIENTS.get(client) != secret:
            self.respond(401, "application/json", '{"error": "invalid_client"}')
            return
        if form["grant_type"] != "client_credentials" and not is_redeemable(client, form):
            self.respond(400, "application/json", '{"error": "invalid_grant"}')
            return
        scope = form.get("scope", "")
        scopes_issued.append(scope)
        lifetime_s = 4 if scope == "short" else 300
        token = KEY.token(lifetime_s, aud="other" if scope == "other" else "kafka")
        # The claim `exp` is rounded down to a second.
        self.respond(
            200, "application/json", json.dumps({"access_token": token, "expires_in": lifetime_s - 1})
        )

    def respond(self, status: int, content_type: str, body: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        pass


def is_redeemable(client: str, form: dict[str, str]) -> bool:
    request = codes.pop(form["code"], {})
    expected = {
        "client_id": client,
        "redirect_uri": form["redirect_uri"],
        "code_challenge": text(hashlib.sha256(form["code_verifier"].encode()).digest()),
        "code_challenge_method": "S256",
    }
    return expected.items() <= request.items()


(DIRECTORY / "keys.json").write_text(json.dumps({"keys": [KEY.public()]}))
(DIRECTORY / "token").write_text(KEY.token(3600) + "\n")
(DIRECTORY / "expired-token").write_text(KEY.token(-10))
(DIRECTORY / "foreign-token").write_text(KEY.token(3600, aud="other"))
server = http.server.ThreadingHTTPServer(("127.0.0.1", PORT), Provider)
threading.Thread(target=server.serve_forever, daemon=True).start()
say("ready")
told()
