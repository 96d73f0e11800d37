"""A schema registry with the routes that readers use, and the encoders of its schemas."""

import io
import json
import struct
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import fastavro
import google.type
import grpc_tools
from google.protobuf import descriptor_pb2, json_format, message_factory
from grpc_tools import protoc

from lake import ROOT, check, free_port

Encoder = Callable[[dict[str, Any]], bytes]


class Registry(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", free_port()), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.schemas: dict[str, dict[str, str]] = {}
        self.is_available = True
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def register(self, kind: str, text: str) -> bytes:
        """Returns the bytes with which the values of the schema begin."""
        number = len(self.schemas) + 1
        self.schemas[f"/schemas/ids/{number}"] = {"schemaType": kind, "schema": text}
        return struct.pack(">bI", 0, number)

    def avro(self, schema: dict[str, Any]) -> Encoder:
        prefix, parsed = self.register("AVRO", json.dumps(schema)), fastavro.parse_schema(schema)

        def encode(value: dict[str, Any]) -> bytes:
            fastavro.schemaless_writer(output := io.BytesIO(), parsed, value)
            return prefix + output.getvalue()

        return encode

    def protobuf(self, text: str) -> Encoder:
        """The encoder of the schema's first message, whose argument is in Protobuf's JSON form."""
        prefix, source, compiled = self.register("PROTOBUF", text), ROOT / "value.proto", ROOT / "value.pb"
        source.write_text(text)
        folders = [ROOT, Path(grpc_tools.__path__[0]) / "_proto", Path(google.type.__path__[0]).parent.parent]
        words = [*(f"-I{it}" for it in folders), "--include_imports", f"-o{compiled}", str(source)]
        check(protoc.main(["protoc", *words]) == 0, "the schema is invalid")
        files = descriptor_pb2.FileDescriptorSet.FromString(compiled.read_bytes()).file
        message = message_factory.GetMessages(files)[f"{files[-1].package}.{files[-1].message_type[0].name}"]
        return lambda value: (
            prefix + b"\0" + bytes(json_format.ParseDict(value, message()).SerializeToString())
        )


class Handler(BaseHTTPRequestHandler):
    server: Registry

    def do_GET(self) -> None:
        schema = self.server.schemas.get(self.path.split("?")[0])
        # As in older registries, the route for GUIDs does not exist.
        body = json.dumps(schema or {"error_code": 404 if "/guids/" in self.path else 40403}).encode()
        self.send_response(503 if not self.server.is_available else 200 if schema else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def record(name: str, **fields: object) -> dict[str, Any]:
    """An Avro record with these fields and types."""
    return {
        "type": "record",
        "name": name,
        "fields": [{"name": it, "type": kind} for it, kind in fields.items()],
    }
