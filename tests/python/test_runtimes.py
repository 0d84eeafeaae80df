"""What a function finds on its node: its runtime, its sandbox, and the format of its log."""

import io
import json
import os
import platform
import re
import signal
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
import workflows
from cluster import wait_until
from execution_role import ROLE
from iam import allow
from test_kinesis_mappings import StreamAccount
from test_triggers import STREAM, create_table
from web import Function, connect, log_lines

OWN_PYTHON = f"python3.{sys.version_info.minor}"


def invoke(function, event=None):
    return json.load(function.client.invoke(FunctionName=function.name, Payload=json.dumps(event))["Payload"])


LOGS_AT_EACH_LEVEL = """
import logging, os
def handle(event, context):
    logging.debug("debug")
    logging.info("info")
    print("plain")
    print('{"level": "debug", "message": "own"}')
    logging.error("error")
    os._exit(1) if event else None
"""


@pytest.mark.parametrize(
    ("levels", "expected"),
    [
        ({}, ["platform.start", "info", "plain", "error", "platform.report"]),
        ({"ApplicationLogLevel": "ERROR", "SystemLogLevel": "WARN"}, ["error"]),
    ],
)
def test_json_log_has_only_the_lines_of_the_configured_levels(one_node, levels, expected):
    # Source: the Lambda Developer Guide, "Log-level filtering".
    function = Function(one_node, LOGS_AT_EACH_LEVEL, Runtime=OWN_PYTHON, LoggingConfig={"LogFormat": "JSON"} | levels)
    invoke(function, False)
    invoke(function, True)
    wait_until(lambda: len(function.log_lines("Runtime.ExitError")) == 2, description="the end of the crash")
    lines = function.log_lines("")
    entries = [json.loads(line) if line.startswith("{") else {"message": line.strip()} for line in lines]
    found = [entry.get("type") or entry["message"] for entry in entries]
    second = [each for each in expected if each != "platform.report"] + ["platform.runtimeDone", "platform.report"]
    assert found == expected + second


def zipped(files):
    """Returns a zip of executable files, given as contents by name."""
    memory = io.BytesIO()
    with zipfile.ZipFile(memory, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = 0o100755 << 16
            archive.writestr(entry, content)
    return memory.getvalue()


def with_files(cluster, files, **settings):
    """Creates a function whose code has these files."""
    function = Function(cluster, **settings)
    function.client.update_function_code(FunctionName=function.name, ZipFile=zipped(files))
    return function


def answering(word):
    """Returns a Bash script that answers each event with `word`, after expanding it."""
    return f"""#!/bin/bash
set -euo pipefail
call() {{
    exec 3<>"/dev/tcp/${{AWS_LAMBDA_RUNTIME_API/://}}"
    printf '%s HTTP/1.0\\r\\nContent-Length: %s\\r\\n\\r\\n%s' "$1" "${{#2}}" "$2" >&3
    tr -d '\\r' <&3
}}
while id=$(call "GET /2018-06-01/runtime/invocation/next" "" | sed -n 's/^lambda-runtime-aws-request-id: //p'); do
    call "POST /2018-06-01/runtime/invocation/$id/response" "\\"{word}\\"" >/dev/null
done
"""


needs_namespaces = pytest.mark.skipif(
    subprocess.run("unshare -Urmpnf true", shell=True, capture_output=True).returncode != 0,
    reason="this machine forbids user namespaces",
)


@needs_namespaces
def test_custom_runtime_finds_bash_as_sh_and_a_locale_with_utf_8(one_node):
    # Source: the Lambda Developer Guide, "Building a custom runtime" and "Defined runtime environment variables".
    script = answering("$(locale charmap) ${AWS_EXECUTION_ENV-unset}").replace("/bin/bash", "/bin/sh")
    assert invoke(with_files(one_node, {"bootstrap": script}, Runtime="provided.al2023")) == "UTF-8 unset"


def test_function_finds_its_interpreter_first_in_its_path(one_node):
    code = "import shutil, sys\ndef handle(event, context): return [shutil.which('python3'), sys.executable]"
    found, own = invoke(Function(one_node, code))
    assert Path(found).parent == Path(own).parent


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node with an empty folder for runtimes, `node.runtimes`, and with a package in its `NODE_PATH`."""
    folder, packages = tmp_path_factory.mktemp("runtimes"), tmp_path_factory.mktemp("packages")
    (packages / "@scope/of-node").mkdir(parents=True)
    (packages / "@scope/of-node/index.js").write_text("module.exports = 'node'")
    packages.chmod(0o755)
    cluster = clusters.started_nodes(folder, 1)
    cluster.runtimes = folder / "runtimes"
    cluster.nodes[0].variables = {"NODE_PATH": str(packages), "STATOR_FUNCTIONS_RUNTIMES": str(cluster.runtimes)}
    yield clusters.start(cluster)
    cluster.kill()


@needs_namespaces
def test_nodejs_module_imports_packages_of_one_scope_from_the_node_and_from_a_layer(node):
    layer = {"nodejs/node_modules/@scope/of-layer/index.js": "module.exports = 'layer'"}
    arn = connect("lambda", node).publish_layer_version(LayerName="scope", Content={"ZipFile": zipped(layer)})
    code = "import a from '@scope/of-node'; import b from '@scope/of-layer'; export const handle = async () => [a, b]"
    assert invoke(Function(node, code, "app.mjs", Layers=[arn["LayerVersionArn"]])) == ["node", "layer"]


@needs_namespaces
def test_link_among_packages_lists_no_folder_of_the_host(node, tmp_path):
    (tmp_path / "of-host").mkdir()
    runtime = node.runtimes / "nodejs18.x"
    write_program(runtime / "bootstrap", answering("$(echo /node_modules/*/*)"))
    (runtime / "node_modules").mkdir()
    (runtime / "node_modules/@host").symlink_to(tmp_path)
    (runtime / "node_modules/@own").symlink_to("/var/task")
    assert invoke(Function(node, "", "app.js", Runtime="nodejs18.x")) == "/node_modules/@own/app.js"


def test_foreign_architecture_is_refused_only_with_compiled_code_or_layers(one_node):
    own, foreign = ("arm64", "x86_64") if platform.machine() == "aarch64" else ("x86_64", "arm64")
    function = Function(one_node, "def handle(event, context): return 1", Architectures=[foreign])
    assert invoke(function) == 1
    client, name, compiled = function.client, {"FunctionName": function.name}, zipped({"lib/a.so": b"\x7fELF\x02"})
    layer = client.publish_layer_version(LayerName="compiled", Content={"ZipFile": compiled})["LayerVersionArn"]
    new = {"FunctionName": "foreign", "Runtime": "go1.x", "Handler": "a", "Role": ROLE, "Architectures": [foreign]}

    def check_refused(call, **arguments):
        with pytest.raises(ClientError, match=f"InvalidParameterValue.*{foreign} is not available.*lib/a.so.*{own}"):
            call(**arguments)

    check_refused(client.create_function, **new, Code={"ZipFile": compiled})
    check_refused(client.create_function, **new, Code={"ZipFile": zipped({"a": ""})}, Layers=[layer])
    check_refused(client.update_function_code, **name, ZipFile=compiled)
    check_refused(client.update_function_configuration, **name, Layers=[layer])
    client.update_function_code(**name, ZipFile=compiled, Architectures=[own])
    client.update_function_configuration(**name, Layers=[layer])
    check_refused(client.update_function_code, **name, ZipFile=zipped({"a": ""}), Architectures=[foreign])


def test_instance_stops_if_its_function_is_replaced_or_its_version_is_deleted_at_once(tmp_path):
    cluster = clusters.start(clusters.one_node(tmp_path))
    try:
        # The node looks at the functions once a second, and must not depend on having seen the old one.
        for _ in range(3):
            function = Function(cluster, is_permitted=False)
            client, name = function.client, {"FunctionName": function.name}
            invoke(function, {})
            client.delete_function(**name)
            Function(cluster, is_permitted=False, **name)
        client.invoke(**name, Qualifier=client.publish_version(**name)["Version"])
        client.delete_function(**name, Qualifier=client.publish_version(**name)["Version"])
        wait_until(lambda: cluster.metric("stator_functions_instances") == 0, 20, "the end of all instances")
    finally:
        cluster.kill()


def write_program(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


def test_go_function_starts_the_program_that_its_handler_names(one_node):
    function = with_files(one_node, {"bin/main": answering("$_HANDLER")}, Runtime="go1.x", Handler="bin/main")
    assert invoke(function) == "bin/main"


def test_function_on_another_version_is_reported_in_its_log_and_in_the_status(node):
    version = platform.python_version()
    for runtime in (OWN_PYTHON, "python3.8"):
        function = Function(node, "def handle(event, context): pass", Runtime=runtime)
        invoke(function)
        function.log_lines("REPORT")
        warnings = [line for line in function.log_lines("") if "stator runtimes add" in line]
        assert len(warnings) == (runtime != OWN_PYTHON)
    assert warnings[0].startswith(f"[WARNING] This python3.8 function runs on version {version}.")
    notices = "\n".join(node.nodes[0].status()["notices"])
    assert f"{function.name} on {version} instead of python3.8" in notices and f"of {OWN_PYTHON}" not in notices


@needs_namespaces
def test_runtime_folder_is_read_only_and_comes_before_the_interpreter_of_the_machine(node):
    script = answering("$0 $(touch $LAMBDA_RUNTIME_DIR/a 2>&1 | cut -d: -f3)")
    write_program(node.runtimes / "python3.9/bootstrap", script)
    assert invoke(Function(node, Runtime="python3.9")) == "/var/runtime/bootstrap  Read-only file system"


@needs_namespaces
def test_node_that_lacks_a_runtime_gives_advice_and_keeps_the_events(node):
    advice = "it is not installed. Run `stator runtimes add java21`"
    with pytest.raises(ClientError, match=f"InvalidParameterValueException.*{advice}"):
        Function(node, Runtime="java21")
    bootstrap = node.runtimes / "java21/bootstrap"
    write_program(bootstrap, "")
    function = Function(node, Runtime="java21")
    function.client.put_function_event_invoke_config(FunctionName=function.name, MaximumRetryAttempts=0)
    bootstrap.unlink()

    with pytest.raises(ClientError, match=f"InvalidRuntimeException.*{advice}"):
        invoke(function)
    assert f"cannot run the function {function.name} because it lacks java21" in str(node.nodes[0].status()["warnings"])
    attempts = 'stator_functions_cold_start_phase_seconds_count{phase="code"}'
    before = node.metric(attempts)
    event = function.client.invoke(FunctionName=function.name, InvocationType="Event")["ResponseMetadata"]["RequestId"]
    wait_until(lambda: node.metric(attempts) > before, description="the first attempt")

    write_program(bootstrap.with_name("new"), answering("done"))
    bootstrap.with_name("new").rename(bootstrap)
    function.log_lines(f"END RequestId: {event}")
    assert "java21" not in str(node.nodes[0].status()["warnings"])


def start_workflow(cluster, function):
    """Starts an execution whose only task calls `function`, without a `Retry`."""
    definition, role = workflows.chain(workflows.task(function.arn)), workflows.create_role(cluster, allow("*"))
    return workflows.Machine(workflows.connect(cluster), definition, role).start()


@needs_namespaces
def test_task_of_a_workflow_is_repeated_while_the_node_lacks_the_runtime(node):
    bootstrap = node.runtimes / "java17/bootstrap"
    write_program(bootstrap, answering("done"))
    function = Function(node, Runtime="java17")
    bootstrap.rename(bootstrap.with_name("other"))
    execution, retries = start_workflow(node, function), "stator_workflow_task_request_retries_total"
    wait_until(lambda: node.metric(retries) > 0 or execution.describe()["status"] != "RUNNING")
    bootstrap.with_name("other").rename(bootstrap)
    assert execution.output() == "done"


@pytest.mark.slow
@needs_namespaces
def test_events_wait_on_nodes_whose_own_python_cannot_import_the_function(tmp_path):
    cluster, runtimes = clusters.three_nodes(tmp_path), tmp_path / "runtimes"
    for each in cluster.nodes:
        each.variables = {"STATOR_FUNCTIONS_RUNTIMES": str(runtimes)}
    clusters.start(cluster)
    try:
        account, tables = StreamAccount(cluster), cluster.client()
        name = account.function("import package_of_the_runtime", ["*"])
        client, function = account.functions, {"FunctionName": name}
        create_table(tables, "source", StreamSpecification=STREAM)
        redrive = json.dumps({"deadLetterTargetArn": account.queue()[1], "maxReceiveCount": 1})
        (queue, queue_arn), stream = account.queue(RedrivePolicy=redrive, VisibilityTimeout="30"), account.stream()
        client.put_function_event_invoke_config(**function, MaximumRetryAttempts=0)
        client.create_event_source_mapping(**function, EventSourceArn=queue_arn)
        for arn in (tables.describe_table(TableName="source")["Table"]["LatestStreamArn"], stream):
            settings = {"StartingPosition": "TRIM_HORIZON", "MaximumRetryAttempts": 0}
            client.create_event_source_mapping(**function, EventSourceArn=arn, **settings)
        tables.put_item(TableName="source", Item={"pk": {"S": "of-table"}})
        account.put(stream, "of-kinesis", 1)
        account.sqs.send_message(QueueUrl=account.url(queue), MessageBody="of-queue")
        client.invoke(**function, InvocationType="Event", Payload='"of-invoke"')

        def has_failed_batches():
            mappings = client.list_event_source_mappings(**function)["EventSourceMappings"]
            return all("PROBLEM" in mapping.get("LastProcessingResult", "") for mapping in mappings)

        wait_until(has_failed_batches, 120, "failed calls of all mappings")
        assert json.load(client.invoke(**function)["Payload"])["errorType"] == "Runtime.ImportModuleError"
        warnings = str(cluster.nodes[0].status()["warnings"])

        # This runtime logs each event.
        script = answering("done").replace("| sed -n", '| (reply=$(cat); echo "$reply" >&2; echo "$reply") | sed -n')
        write_program(runtimes / "new/bootstrap", script)
        (runtimes / "new").rename(runtimes / "python3.12")
        for text in ("of-invoke", "of-table", "of-kinesis", "of-queue"):
            log_lines(cluster, f"/aws/lambda/{name}", text)
        assert f"cannot run the function {name} because it lacks python3.12" in warnings
    finally:
        cluster.kill()


class Runtimes:
    """Runs `stator runtimes` with a micromamba that runs a script in the new prefix, after installing a `pwsh`."""

    def __init__(self, directory, programs):
        self.directory, self.programs = directory, programs
        script = answering("$(cat $LAMBDA_RUNTIME_DIR/lang/data || kill $$)")
        write_program(programs / "pwsh", script.replace("\n", '\n[ "$1" != -Version ] || exit 0\n', 1))
        write_program(programs / "sync", "#!/bin/sh\n")

    def start(self, *arguments, script="echo first > data"):
        install = f'mkdir -p "$4/powershell" && cd "$4" && cp {self.programs}/pwsh powershell'
        write_program(self.programs / "micromamba", f"#!/bin/sh\n{install} && {script}\n")
        command = [clusters.binary(), "runtimes", *arguments, "--functions-runtimes", self.directory]
        variables = os.environ | {"PATH": f"{self.programs}:{os.environ['PATH']}"}
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.Popen(command, env=variables, start_new_session=True, umask=0o077, **output)

    def run(self, *arguments, status=0, **script):
        process = self.start(*arguments, **script)
        output = process.communicate(timeout=60)[0]
        assert process.returncode == status, output
        return output

    def state(self):
        return re.search(r"^powershell +(\w+)", self.run("list"), re.MULTILINE)[1]

    def hidden(self):
        return list(self.directory.glob(".*"))


@needs_namespaces
def test_added_runtime_runs_functions_and_its_files_outlast_remove_while_an_instance_uses_them(node, tmp_path):
    runtimes = Runtimes(node.runtimes, tmp_path)
    function = Function(node, Runtime="provided.al2023", Handler="app.ps1")
    with pytest.raises(ClientError, match="InvalidRuntimeException.*stator runtimes add powershell"):
        invoke(function)
    assert f"{function.name} because it lacks powershell" in str(node.nodes[0].status()["warnings"])
    assert "Installed powershell" in runtimes.run("add", "powershell")
    assert "powershell" not in str(node.nodes[0].status()["warnings"])
    assert "already installed" in runtimes.run("add", "powershell", script="false")
    assert (runtimes.state(), invoke(function)) == ("installed", "first")

    assert "is in use" in runtimes.run("remove", "powershell")
    assert (runtimes.state(), invoke(function), invoke(function)) == ("available", "first", "first")
    # Without this file, the instance exits.
    (runtimes.hidden()[0] / "lang/data").unlink()
    invoke(function)
    wait_until(lambda: runtimes.run("remove", "powershell", status=2) and not runtimes.hidden())


def test_failed_update_keeps_the_old_runtime_and_a_successful_one_replaces_it(tmp_path):
    runtimes = Runtimes(tmp_path / "runtimes", tmp_path)
    old = runtimes.directory / ".stator-powershell-of-an-older-release"
    old.mkdir(parents=True)
    (runtimes.directory / "powershell").symlink_to(old.name)
    assert "powershell was not installed" in runtimes.run("add", "powershell", script="false", status=1)
    assert (runtimes.state(), runtimes.hidden()) == ("outdated", [old])
    runtimes.run("add", "powershell")
    assert (runtimes.state(), runtimes.hidden()) == ("installed", [(runtimes.directory / "powershell").resolve()])


@pytest.mark.slow
@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGKILL])
def test_interrupted_add_installs_nothing_and_its_files_are_deleted(tmp_path, stop):
    runtimes = Runtimes(tmp_path / "runtimes", tmp_path)
    process = runtimes.start("add", "powershell", script="echo started && exec sleep 60")
    next(line for line in process.stdout if line == "started\n")
    assert "wait for the other" in runtimes.run("remove", "powershell", status=1)
    os.killpg(process.pid, stop)
    process.communicate(timeout=60)
    assert runtimes.state() == "available"
    if stop == signal.SIGKILL:
        assert "is not installed" in runtimes.run("remove", "powershell", status=2)
    assert not runtimes.hidden()


def test_runtimes_command_changes_nothing_that_it_has_not_created(tmp_path):
    runtimes = Runtimes(tmp_path / "runtimes", tmp_path)
    write_program(runtimes.directory / "powershell/bootstrap", "")
    for command in ("add", "remove"):
        assert "has not created" in runtimes.run(command, "powershell", status=2)
    assert "is not installed" in runtimes.run("remove", "../pwsh", status=2)
    assert "needs no installation" in runtimes.run("add", "go1.x", status=2)
    assert runtimes.state() == "custom"
