"""How nodes serve the web console's files. The console's behaviour in a browser is tested elsewhere."""

import gzip
import http.client
import json
import re
import subprocess

import pytest

import cluster as clusters

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; "
    "trusted-types 'none'"
)
BROWSER = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8"}


def send(port, path, headers=None, method="GET", body=None):
    """Returns the response's status, headers and body. Does not follow redirects."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request(method, path, body, headers or {})
        reply = connection.getresponse()
        return reply.status, reply.headers, reply.read()
    finally:
        connection.close()


def assets_of(page):
    return sorted(set(re.findall(r'"(/console/assets/[^"]+)"', page.decode())))


@pytest.fixture
def port(cluster):
    return cluster.nodes[-1].port


def test_every_node_serves_the_index_page_at_the_url_of_any_view(cluster):
    pages = set()
    for node in cluster.nodes:
        for path in ("/console/", "/console/index.html", "/console/tables/a.b/items?Action=x"):
            status, headers, page = send(node.port, path)
            assert (status, headers["Content-Type"]) == (200, "text/html; charset=utf-8")
            assert headers["Cache-Control"] == "no-store"
            pages.add(page)
    (page,) = pages
    assert page.lower().startswith(b"<!doctype html>")


@pytest.mark.parametrize("path", ["/console", "/console/", "/console/config.json", "/console/assets/missing.js"])
def test_every_console_response_has_the_security_headers(port, path):
    _, headers, _ = send(port, path)
    assert headers.get_all("Content-Security-Policy") == [POLICY]
    assert (headers["X-Content-Type-Options"], headers["Referrer-Policy"]) == ("nosniff", "same-origin")


def test_assets_of_the_index_page_are_immutable_and_a_missing_one_is_not_found(port):
    for path in assets_of(send(port, "/console/")[2]):
        status, headers, _ = send(port, path)
        assert status == 200 and "immutable" in headers["Cache-Control"], path
    status, headers, _ = send(port, "/console/assets/missing.js")
    assert (status, headers["Cache-Control"]) == (404, "no-store")


def test_file_is_compressed_if_the_client_accepts_gzip_and_head_reports_its_length(port):
    _, headers, page = send(port, "/console/")
    assert "Content-Encoding" not in headers
    accepting = {"Accept-Encoding": "gzip, br", "Origin": f"http://127.0.0.1:{port}"}
    _, headers, compressed = send(port, "/console/", accepting)
    assert headers["Content-Encoding"] == "gzip" and gzip.decompress(compressed) == page
    assert "accept-encoding" in headers.get_all("Vary")
    status, headers, _ = send(port, "/console/", accepting, "HEAD")
    assert (status, int(headers["Content-Length"])) == (200, len(compressed))


def test_config_asks_for_a_key_except_under_stator_dev(cluster, port):
    config = json.loads(send(port, "/console/config.json")[2])
    assert re.match(r"\d+\.\d+\.\d+", config.pop("version"))
    authentication = "none" if cluster.nodes[0].arguments[0] == "dev" else "key"
    assert config == {"authentication": authentication, "region": cluster.region}


def test_root_redirects_browsers_and_answers_load_balancers(port):
    for path, request_headers in (("/", BROWSER), ("/console", {})):
        status, headers, _ = send(port, path, request_headers)
        assert (status, headers["Location"]) == (302, "/console/")
    for request_headers in ({}, {"Accept": "*/*"}):
        status, _, body = send(port, "/", request_headers)
        assert status == 200 and body.startswith(b"healthy: ")


def test_node_prints_the_console_address_and_stator_dev_prints_it_first(cluster):
    node = cluster.nodes[0]
    line = f"Console: {node.endpoint}/console/\n"
    clusters.wait_until(lambda: line in node.log.read_text() and "serves DynamoDB's API" in node.log.read_text())
    log = node.log.read_text()
    assert (log.index(line) < log.index("serves DynamoDB's API")) == (node.arguments[0] == "dev")


@pytest.mark.parametrize(
    ("method", "path"),
    [("POST", "/2015-03-31/functions/f/invocations"), ("GET", "/?Action=%3Cscript%3E"), ("GET", "/missing")],
)
def test_reply_outside_the_console_is_sandboxed(port, method, path):
    _, headers, _ = send(port, path, BROWSER, method)
    assert headers["Content-Security-Policy"] == "default-src 'none'; sandbox"
    assert headers["X-Content-Type-Options"] == "nosniff"


def test_no_console_flag_disables_the_console(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1, "--no-console"))
    try:
        (node,) = cluster.nodes
        assert send(node.port, "/console/")[0] == send(node.port, "/console/config.json")[0] == 404
        assert send(node.port, "/", BROWSER)[0] == 200
        clusters.wait_until(lambda: "Other nodes join" in node.log.read_text())
        assert "Console:" not in node.log.read_text()
    finally:
        cluster.kill()


def test_files_load_in_parallel_over_http2_with_tls_but_not_from_the_metrics_port(tmp_path):
    certificate, key = tmp_path / "cert.pem", tmp_path / "key.pem"
    create = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run([*create, *names, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    (metrics_port,) = clusters.free_ports(1)
    flags = ["--tls-cert", str(certificate), "--tls-key", str(key), "--metrics-listen", f"127.0.0.1:{metrics_port}"]
    (node,) = clusters.started_nodes(tmp_path, 1, *flags).nodes
    origin = f"https://127.0.0.1:{node.port}"
    curl = ["curl", "-sS", "--http2", "--noproxy", "*", "-m", "30", "--cacert", certificate]
    try:
        node.start()
        clusters.wait_until(lambda: f"Console: {origin}/console/" in node.log.read_text())
        assert send(metrics_port, "/console/")[0] == 404
        assert send(metrics_port, "/", BROWSER)[0] == 200

        page = subprocess.check_output([*curl, f"{origin}/console/"])
        paths = (["/console/", *assets_of(page)] * 30)[:30]
        transfers = [argument for path in paths for argument in ("-o", "/dev/null", origin + path)]
        report = ["-w", "%{http_version} %{http_code} %{num_connects}\\n"]
        output = subprocess.check_output([*curl, "--parallel", *report, *transfers], text=True)
        assert sorted(output.splitlines()) == ["2 200 0"] * 29 + ["2 200 1"]
    finally:
        node.kill()


@pytest.mark.slow
def test_node_that_waits_for_its_cluster_serves_the_console(tmp_path):
    cluster = clusters.start(clusters.three_nodes(tmp_path))
    try:
        # A first node that is still the only voter could start alone, but a node that has joined cannot.
        node = cluster.nodes[-1]
        cluster.kill()
        node.start()

        def is_waiting():
            try:
                return b"the node is starting" in send(node.port, "/readyz")[2]
            except OSError:
                return False

        clusters.wait_until(is_waiting)
        assert send(node.port, "/console/")[0] == 200
    finally:
        cluster.kill()
