"""Checks that crate dependencies match docs/design/architecture.md, and that files, functions and types stay within
size limits.
"""

import re
import tomllib

import counts
import pytest

# Code that already exceeded its size limit when the limit was introduced. An entry must not grow, and must be removed
# once it is within the limit.
OVERSIZED = {
    "node/core/catalog: Catalog": 76,
    "node/core/expression: Parser": 44,
    "node/services/dynamodb/model/src/partiql: Parser": 47,
    "node/services/lambda/model/src/trigger: Batches": 44,
    "node/engine/cluster: Node": 42,
    "node/simulation/src/wire.rs: request": 82,
}

LIMITS = [
    (counts.lines_of_files, 500),
    (counts.lines_of_functions, 70),
    (counts.functions_of_types, 40),
    (counts.fields_of_structs, 20),
]


@pytest.mark.parametrize(("count", "limit"), LIMITS, ids=lambda of: getattr(of, "__name__", None))
def test_files_functions_and_types_stay_within_size_limits(count, limit):
    measured = count()
    too_large = {name: number for name, number in measured.items() if number > OVERSIZED.get(name, limit)}
    assert not too_large, f"over the limit of {limit}: split these. `make counts` lists the largest"
    within = [name for name in OVERSIZED if name in measured and measured[name] <= limit]
    assert not within, "these are now within the limit: remove them from OVERSIZED"


def test_every_size_limit_exemption_names_existing_code():
    names = {name for count, _ in LIMITS for name in count()}
    assert not OVERSIZED.keys() - names, "these no longer exist: remove them from OVERSIZED"


def test_memory_page_lists_each_file_that_creates_a_semaphore():
    """A semaphore serves in the order of arrival, so one resource can hold all of it."""
    creates = re.compile(r"\bSemaphore::(?:const_)?new\b")
    found = {str(path.relative_to("node").with_suffix("")) for path, code in counts.sources() if creates.search(code)}
    table = (counts.ROOT / "docs/design/memory.md").read_text().partition("### Other limits")[2]
    listed = set(re.findall(r"`([\w/]+/src/[\w/]+)`", table))
    assert not found - listed, "use FairPool, or give the reason under 'Other limits' in docs/design/memory.md"
    assert not listed - found, "these create no semaphore: remove them from docs/design/memory.md"


LAYERS = ["core", "engine", "gateway", "services"]


def crates():
    """Maps each package under node/ to its folder, relative to node/, and its manifest."""
    node = counts.ROOT / "node"
    manifests = {path.parent.relative_to(node): tomllib.loads(path.read_text()) for path in node.glob("**/Cargo.toml")}
    return {manifest["package"]["name"]: (folder, manifest) for folder, manifest in manifests.items()}


def dependencies(*kinds):
    """Yields the folders of each crate under node/ and of one of its dependencies there."""
    known = crates()
    for folder, manifest in known.values():
        for kind in kinds:
            yield from ((folder, known[name][0]) for name in manifest.get(kind, {}) if name in known)


def documented_dependencies():
    """Parses the chains `a, b <- c` in architecture.md. Maps each name to all names that it may depend on."""
    may_use = {}
    for line in (counts.ROOT / "docs/design/architecture.md").read_text().splitlines():
        if line.startswith("    ") and " <- " in line:
            below = set()
            for group in re.sub(r"^\s*(\w+/)?\s*", "", line).split(" <- "):
                names = group.split(", ")
                for name in names:
                    may_use.setdefault(name, set()).update(below)
                below.update(names, *(may_use[name] for name in names))
    return may_use


def test_no_crate_depends_on_a_higher_layer():
    """Includes the dependencies of tests, so that a change in a service recompiles nothing in the engine."""

    def level(folder):
        layer = "engine" if folder.parts[0] == "testkit" else folder.parts[0]
        return LAYERS.index(layer) if layer in LAYERS else len(LAYERS)

    upward = [
        f"{user} uses {used}"
        for user, used in dependencies("dependencies", "dev-dependencies", "build-dependencies")
        if used.parts[0] != "testkit" and level(used) > level(user)
    ]
    assert not upward


def test_dependencies_within_a_layer_match_the_architecture_page():
    may_use = documented_dependencies()
    assert "storage" in may_use["transactions"]
    for user, used in dependencies("dependencies"):
        if user.parts[0] != used.parts[0] or user.parts[0] not in LAYERS or used.name == "mutants":
            continue
        if user.parts[0] == "services" and (used.name != "service" or user.parts[1] == used.parts[1]):
            continue
        assert used.parts[1] in may_use[user.parts[1]], f"{user} uses {used}, which architecture.md does not show"


def test_model_crates_of_services_depend_on_nothing_that_does_io():
    def does_io(folder):
        return folder.parts[0] != "core" and (folder.parts[0] != "services" or folder.name != "model")

    assert not [f"{user} uses {used}" for user, used in dependencies("dependencies") if does_io(used) > does_io(user)]


def test_each_service_has_only_a_model_and_a_service_crate():
    found = {str(folder) for folder, _ in crates().values() if folder.parts[0] == "services"}
    others = {name for name in found if not name.endswith(("/model", "/service"))}
    assert others == {"services/lambda/functions", "services/s3/store"}


# The functions that reach a backend without an authorization decision, each with its reason.
WITHOUT_DECISION = {
    "admin/src/remote.rs: audit_parameters": "reads only the catalog",
    "gateway/src/authorization.rs: authorize_trust": "authentication is disabled",
    "services/backup/service/src/handler/remote.rs: describe": "the decision needs the table's tags and policy",
    "services/cognito/service/src/handler.rs: answer": "the operation checks a password, a code or a token",
    "services/cognito/service/src/public/oauth.rs: answer": "checks a client's secret, or returns public keys",
    "services/dax/service/src/server.rs: new": "attribute lists are part of the protocol's encoding",
    "services/dynamodb/service/src/handler/items.rs: authorized_tables": "the request names no table",
    "services/dynamodb/service/src/handler/items.rs: look_up_table": "reads only the catalog",
    "services/dynamodb/service/src/handler/statements.rs: batch_execute_statement": "no statement runs",
    "services/iam/service/src/handler.rs: prepare_catalog": "adopts keys and roles, which changes no permission",
    "services/lambda/service/src/handler.rs: download": "the URL has its own token",
    "services/logs/service/src/authorization.rs: authorize": "the decision needs the group's tags",
    "services/s3/service/src/authorization.rs: authorized_object": "the decision needs the object's tags",
    "services/s3/service/src/multipart.rs: authorized_upload": "the decision needs the upload's tags",
    "services/step_functions/service/src/handler/activities.rs: authorize_callback": "reads only the catalog",
    "services/step_functions/service/src/handler/request.rs: machine_to_start": "reads only the catalog",
    "services/sts/service/src/access_keys.rs: caller_identity": "needs no permission, as at AWS",
    "services/sts/service/src/access_keys.rs: session_token": "needs no permission, as at AWS",
    "services/sts/service/src/role_request.rs: assume": "authentication is disabled",
}


def test_only_the_listed_functions_reach_a_backend_without_an_authorization_decision():
    escape = re.compile(r"[.:](get_unchecked|skip_authorization|allow_anyone)\b")
    found = {
        f"{relative.relative_to('node')}: {function[2]}"
        for relative, code in counts.sources()
        for function in counts.FUNCTION.finditer(code)
        if escape.search(function[0])
    }
    assert found == WITHOUT_DECISION.keys(), "decide first and pass the proof: see docs/design/services.md"


def test_no_crate_of_the_node_has_benchmarks():
    found = [folder for folder, _ in crates().values() if any((counts.ROOT / "node" / folder).glob("benches/*"))]
    assert not found, "move these to bench/micro"


def test_readme_of_the_benchmarks_lists_each_script_and_microbenchmark():
    bench = counts.ROOT / "bench"
    names = {path.stem for pattern in ("scripts/[a-z]*.py", "micro/benches/*.rs") for path in bench.glob(pattern)}
    assert names == set(re.findall(r"^\| `(\w+)` \|", (bench / "README.md").read_text(), re.MULTILINE))
