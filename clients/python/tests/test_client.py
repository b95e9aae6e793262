"""The client, on the tests' own cluster."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import shutil
import signal
import subprocess
import time

import pytest
from conftest import reserved_port, run

import grey
from grey import aio, types
from grey.binary import find_binary

WRITES = ["sh", "-c", 'sort numbers; echo said >&2; date > "$GREY_OUT/now.txt"']


def submitted(client, *command, **members):
    created = client.submit({"command": list(command), **members})
    client.wait_job(created["job"], timeout=60)
    return created


def test_task_with_input_returns_logs_output_and_a_valid_proof(client, tmp_path):
    blob = client.upload(b"3\n1\n2\n")
    inputs = [{"path": "numbers", **blob}]
    created = submitted(client, *WRITES, inputs=inputs, outputs=["*.txt"])
    task = created["first_task"]
    assert client.task(task)["state"] == "completed"
    assert (client.logs(task), client.logs(task, "stderr")) == (b"1\n2\n3\n", b"said\n")
    client.save_output(task, "now.txt", tmp_path / "now")
    assert (tmp_path / "now").read_bytes() == client.output(task, 0)
    (tmp_path / "proof.json").write_text(json.dumps(client.proof(task)))
    (tmp_path / "root.json").write_text(json.dumps(client.cluster_root()))
    verified = run("verify", str(tmp_path / "proof.json"), "--root", str(tmp_path / "root.json"))
    assert verified.returncode == 0, verified.stderr


def test_upload_accepts_bytes_paths_and_files(client, tmp_path):
    (tmp_path / "file").write_bytes(b"content")
    with (tmp_path / "file").open("rb") as file:
        blobs = [client.upload(one) for one in (b"content", tmp_path / "file", file)]
    assert blobs == [blobs[0]] * 3
    assert client.missing_blobs([blobs[0]["digest"], "0" * 64]) == ["0" * 64]


def test_upload_reads_a_pipe_to_its_end(client):
    for by_path in (False, True):
        with subprocess.Popen(["seq", "3"], stdout=subprocess.PIPE) as seq:
            pipe = f"/dev/fd/{seq.stdout.fileno()}" if by_path else seq.stdout
            assert client.upload(pipe) == client.upload(b"1\n2\n3\n")


def test_dictionary_of_labels_finds_jobs_by_their_values(client):
    jobs = [client.submit({"command": ["true"]}, labels={"squad": squad})["job"] for squad in "ab"]
    assert [job["id"] for job in client.jobs(labels={"squad": "a"})] == jobs[:1]


def test_logs_and_events_arrive_while_the_task_runs(client):
    created = client.submit({"command": ["sh", "-c", "echo begin; while [ ! -e $TMPDIR/x ]; do sleep 0.1; done"]})
    assert next(client.follow_logs(created["first_task"])) == b"begin\n"
    kinds = []
    for event in client.events(created["job"], after="1.1"):
        kinds.append(event["kind"])
        if event["kind"] == "attempt_started":
            assert client.cancel_job(created["job"])["cancelled"] == 1
    assert (kinds[-1], client.job(created["job"])["state"]) == ("job_ended", "cancelled")


def test_same_key_submits_once_and_rerun_repeats_failed_tasks(client):
    tasks = [{"command": ["true"]}, {"command": ["false"]}]
    first, second = (client.submit(tasks, name="twice", labels={"a": "b"}, key="once") for _ in range(2))
    assert (first["job"], second["duplicate"]) == (second["job"], True)
    assert client.wait_job(first["job"])["state"] == "failed"
    assert [task["state"] for task in client.tasks(first["job"])] == ["completed", "failed"]
    assert client.rerun(first["job"])["tasks"] == 1
    assert [job["id"] for job in client.jobs(name="twice", labels=["a=b"])][-1] == first["job"]


def test_usage_tenants_and_explanations_are_readable(client):
    created = submitted(client, "true")
    assert client.usage()["rows"][0]["completed"] >= 1
    assert client.tenants()[0]["name"] == "default"
    assert client.explain(created["first_task"])["state"] == "completed"
    assert "statement" in next(client.usage_proofs())


def test_usage_proofs_continue_after_the_first_response(client):
    client.create_tenant({"name": "billed"})
    job = client.submit([{"executor": "noop"}] * 2000, tenant="billed")["job"]
    client.wait_job(job, timeout=50)
    proofs = [json.dumps(proof) for proof in client.usage_proofs(tenant="billed")]
    assert sum(map(len, proofs)) > 5 << 20, "a response has about 4 MiB"
    assert len(proofs) == len(set(proofs)) == 2000


def test_refusal_has_the_code_and_hint_of_the_server(client):
    with pytest.raises(grey.RefusedError, match="grey job list") as refused:
        client.job("j999999")
    assert refused.value.code == "not_found"


def test_waiting_ends_at_its_timeout(client):
    created = client.submit({"command": ["sleep", "60"]})
    with pytest.raises(TimeoutError):
        client.wait_task(created["first_task"], timeout=0.1)
    client.cancel_task(created["first_task"])


def test_async_client_has_the_methods_of_the_client():
    def signatures(owner):
        return {
            name: str(inspect.signature(method)).replace("AsyncIterator", "Iterator")
            for name, method in inspect.getmembers(owner, inspect.isfunction)
            if not name.startswith("_") and name != "close"
        }

    assert signatures(aio.AsyncClient) == signatures(grey.Client)


def test_async_client_waits_for_many_jobs_at_once():
    async def job(client, number):
        created = await client.submit({"command": ["echo", str(number)]})
        await client.wait_job(created["job"])
        return int(await client.logs(created["first_task"]))

    async def main():
        async with grey.AsyncClient() as client:
            numbers = await asyncio.gather(*(job(client, number) for number in range(5)))
            return numbers, len([one async for one in client.jobs()])

    numbers, jobs = asyncio.run(main())
    assert numbers == [0, 1, 2, 3, 4]
    assert jobs >= 5


def test_types_describe_the_api_of_this_cluster(client):
    schemas = client.request("GET", "/openapi.json")["components"]["schemas"]
    declared = {name: one for name, one in vars(types).items() if hasattr(one, "__required_keys__") and name[0] != "_"}
    assert len(declared) > 40

    def members(schema):
        schema = schemas[schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema
        return set(schema.get("properties", {})).union(*map(members, schema.get("allOf", ())))

    for name, declaration in declared.items():
        assert declaration.__annotations__ or not members(schemas[name]), f"{name} is empty"
        unknown = set(declaration.__annotations__) - members(schemas[name])
        assert not unknown, f"{name} has no {unknown}; run clients/generate"


@contextlib.contextmanager
def running(*arguments, **options):
    """A process of the command line that is interrupted at the end."""
    command = [str(find_binary()), *arguments]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, **options)
    try:
        yield process
    finally:
        process.send_signal(signal.SIGINT)
        process.wait(60)


def test_loopback_address_needs_its_token(tmp_path):
    with running("--data-dir", str(tmp_path), "dev", "--listen", "127.0.0.1:0", "-o", "jsonl") as process:
        ready = json.loads(process.stdout.readline())
        with grey.Client(ready["address"], token=ready["token"]) as client:
            assert client.logs(submitted(client, "echo", "hi")["first_task"]) == b"hi\n"
        with grey.Client(ready["address"], token="wrong") as client, pytest.raises(grey.RefusedError) as refused:
            client.cluster()
        assert refused.value.code == "unauthorized"


def test_executor_of_a_tenant_uploads_again_after_each_loss_of_its_content(tmp_path, monkeypatch):
    listen = f"127.0.0.1:{reserved_port()}"
    with contextlib.ExitStack() as node:

        def restart():
            node.close()
            shutil.rmtree(tmp_path / "blobs", ignore_errors=True)
            process = node.enter_context(running("--data-dir", str(tmp_path), "dev", "--listen", listen, "-o", "jsonl"))
            return json.loads(process.stdout.readline())

        ready = restart()
        with grey.Client(ready["address"], token=ready["token"]) as owner:
            token = owner.create_token("ada", "submitter", tenant="default")["token"]
        client = grey.Client(ready["address"], token=token)
        submit, restarts = client.submit, [restart, restart]

        def submit_after_restart(*arguments, **options):
            if restarts:
                restarts.pop()()
            return submit(*arguments, **options)

        monkeypatch.setattr(client, "submit", submit_after_restart)
        # Such a call has a task of its own.
        with client, grey.Executor(client, options=grey.Options(at_most_once=True)) as executor:
            assert executor.submit(len, bytes(1 << 20)).result(60) == 1 << 20
        assert not restarts


def test_https_address_is_verified_by_the_root_certificate(tmp_path):
    data, port = str(tmp_path / "server"), str(reserved_port())
    node = ["--data-dir", data, "--name", "a", "--listen", f"127.0.0.1:{port}", "--advertise", f"localhost:{port}"]
    founded = run("cluster", "init", *node)
    assert founded.returncode == 0, founded.stderr
    token = (tmp_path / "server/operator.token").read_text().strip()
    address = f"https://localhost:{port}"
    with running("server", *node):
        with grey.Client(address, token=token, ca=tmp_path / "server/ca.pem") as client:
            wait_for(client)
            assert client.submit({"command": ["true"]})["tasks"] == 1
        with (
            grey.Client(f"https://127.0.0.1:{port}", token=token, ca=tmp_path / "server/ca.pem") as client,
            pytest.raises(grey.UnreachableError, match="GREY_CERTIFICATE_NAMES"),
        ):
            client.cluster()
        run("cluster", "init", "--data-dir", str(tmp_path / "other"), "--name", "b", "--listen", "127.0.0.1:1")
        with (
            grey.Client(address, token=token, ca=tmp_path / "other/ca.pem") as client,
            pytest.raises(grey.UnreachableError, match="certificate"),
        ):
            client.cluster()


def wait_for(client):
    """Wait until the server leads."""
    deadline = time.monotonic() + 60
    while True:
        try:
            client.tenants()
        except grey.GreyError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)
        else:
            return


def test_local_cluster_starts_on_demand(tmp_path):
    with grey.Client(data_dir=tmp_path / ("long" * 30)) as client:
        assert client.cluster()["class"] == "local"
        client.request("POST", "/v1/cluster/shutdown")


def test_local_cluster_that_cannot_start_is_unreachable(tmp_path):
    (tmp_path / "file").touch()
    with (
        grey.Client(data_dir=tmp_path / "file/data") as client,
        pytest.raises(grey.UnreachableError, match="file/data"),
    ):
        client.cluster()


def test_operators_operations_have_methods(client):
    tenant = client.create_tenant({"name": "ada"})
    assert tenant["name"] == "ada"
    assert client.set_tenant_quota("ada", {"max_concurrent_tasks": 7})["quota"]["max_concurrent_tasks"] == 7
    client.set_secret("ada", "WORD", {"value": "sesame"})
    assert [secret["name"] for secret in client.list_secrets("ada")["secrets"]] == ["WORD"]
    assert client.remove_secret("ada", "WORD")["name"] == "WORD"
    assert client.list_nodes()["nodes"] == []
    assert client.list_audit_records(limit=1)["records"]
    assert next(client.export_audit_records())
    assert "grey_" in client.metrics()


def test_token_is_created_with_defaults_listed_and_revoked(client):
    client.create_token("short-lived", "viewer", tenant="default")
    (status,) = [token for token in client.tokens() if token["name"] == "short-lived"]
    assert client.revoke_token(status["id"])["name"] == "short-lived"


def test_job_is_shortened_and_deleted_with_default_arguments(client):
    created = client.submit([{"command": ["sleep", "600"]}])
    job, task = created["job"], created["first_task"]
    client.set_job_timeout(job, 500)
    client.set_task_timeout(task, 0.1)
    assert client.wait_task(task)["state"] == "failed"
    assert [ended["id"] for ended in client.ended_tasks([task])["ended"]] == [task]
    assert client.fairness()["cpu_millicores"] > 0
    assert client.delete_content(job)["job"] == job


def test_job_waits_for_other_jobs(client):
    failed = client.submit({"command": ["false"]})["job"]
    later = [client.submit({"command": ["true"]}, **one)["job"] for one in ({"after": [failed]}, {"after_any": failed})]
    assert [client.wait_job(job)["state"] for job in later] == ["cancelled", "completed"]


def test_saved_output_stays_executable(client, tmp_path):
    script = 'touch "$GREY_OUT/tool"; chmod +x "$GREY_OUT/tool"'
    task = client.submit({"command": ["sh", "-c", script], "outputs": ["tool"]})["first_task"]
    client.wait_task(task)
    client.save_output(task, "tool", tmp_path / "tool")
    assert (tmp_path / "tool").stat().st_mode & 0o100
