"""Serves the site on loopback as GitHub Pages does, and drives headless Chromium through chromedriver."""

import base64
import http.client
import json
import shutil
import socket
import threading
from contextlib import ExitStack
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from src.processes import DEADLINE_S, HOST, Processes
from src.site.book import SiteError

DESKTOP = 1280
PHONE = 390
CHROMIUM_OPTIONS = [
    "--headless",
    # Chromium's sandbox refuses to run as root.
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {HOST}",
]


def serve(site: Path, base_path: str, cleanup: ExitStack) -> str:
    """Returns the site's address. A path without a file gets 404.html."""

    class Handler(SimpleHTTPRequestHandler):
        def translate_path(self, path: str) -> str:
            return super().translate_path(path.removeprefix(base_path)) if path.startswith(base_path) else ""

        def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:
            self.send_response(code)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write((site / "404.html").read_bytes())

        def log_message(self, format: str, *args: object) -> None:
            pass

    server = cleanup.enter_context(ThreadingHTTPServer((HOST, 0), lambda *args: Handler(*args, directory=site)))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    cleanup.callback(server.shutdown)
    return f"http://{HOST}:{server.server_port}{base_path}"


class Browser:
    def __init__(self, processes: Processes) -> None:
        if not shutil.which("chromedriver"):
            raise SiteError("--check needs Chromium and chromedriver; Debian's package chromium-driver has both")
        self.processes = processes
        self.port = processes.reserve_port()
        processes.spawn("chromedriver", "chromedriver", f"--port={self.port}")
        processes.wait("chromedriver listens", self.is_listening)
        options = {"args": [*CHROMIUM_OPTIONS, f"--user-data-dir={processes.folder / 'profile'}"]}
        session = self.send("POST", "/session", {"capabilities": {"alwaysMatch": {"goog:chromeOptions": options}}})
        self.session = f"/session/{session['sessionId']}"
        # Chromium would outlive a killed chromedriver.
        processes.cleanup.callback(self.send, "DELETE", self.session, {})

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self.port)) == 0

    def send(self, method: str, path: str, body: object) -> Any:
        connection = http.client.HTTPConnection(HOST, self.port, timeout=DEADLINE_S)
        connection.request(method, path, json.dumps(body))
        response = connection.getresponse()
        value = json.load(response)["value"]
        connection.close()
        if response.status != 200:
            raise SiteError(f"chromedriver has refused {path} {body}: {value['message']}")
        return value

    def post(self, path: str, **body: object) -> Any:
        return self.send("POST", f"{self.session}/{path}", body)

    def evaluate(self, expression: str) -> Any:
        return self.post("execute/sync", script=f"return {expression}", args=[])

    def wait(self, condition: str) -> None:
        self.processes.wait(condition, lambda: bool(self.evaluate(condition)))

    def wait_until_still(self) -> None:
        """A click would miss an element that a new font or the sliding sidebar moves."""
        self.wait(
            "document.fonts.status == 'loaded' && !document.getAnimations().some(it => it instanceof CSSTransition)"
        )

    def open(self, url: str) -> None:
        self.post("url", url=url)
        self.evaluate("document.fonts.ready.then(() => true)")

    def element(self, selector: str) -> str:
        self.wait(f"document.querySelector({json.dumps(selector)})?.checkVisibility()")
        self.wait_until_still()
        (element,) = self.post("element", using="css selector", value=selector).values()
        return f"element/{element}"

    def click(self, selector: str) -> None:
        self.post(f"{self.element(selector)}/click")

    def type_in(self, selector: str, text: str) -> None:
        self.post(f"{self.element(selector)}/value", text=text)

    def set_width(self, width: int) -> None:
        metrics = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width == PHONE}
        self.post("goog/cdp/execute", cmd="Emulation.setDeviceMetricsOverride", params=metrics)

    def save_screenshot(self, file: Path) -> None:
        self.wait_until_still()
        file.write_bytes(
            base64.b64decode(self.post("goog/cdp/execute", cmd="Page.captureScreenshot", params={})["data"])
        )
