"""Does the main job with a client that openapi-python-client made: submit, wait, read result, output and proof."""

import hashlib
import json
import os

from grey_client import AuthenticatedClient
from grey_client.api.blobs import upload_blob
from grey_client.api.cluster import get_cluster_root
from grey_client.api.jobs import get_job, list_jobs, submit_job
from grey_client.api.tasks import (
    get_task,
    get_task_logs,
    get_task_output,
    get_task_proof,
    submit_tasks,
)
from grey_client.models import ErrorCode, JobRequest, Problem, TaskRequest, TaskState
from grey_client.types import File

client = AuthenticatedClient(
    base_url=os.environ["GREY_ADDR"], token=os.environ["GREY_TOKEN"], timeout=90
)

refused = get_job.sync("j999999", client=client)
assert isinstance(refused, Problem) and refused.code == ErrorCode.NOT_FOUND, refused

content = b"3\n1\n2\n"
blob = upload_blob.sync(client=client, body=File(payload=content))
assert blob.digest == hashlib.sha256(content).hexdigest(), blob

command = ["sh", "-c", 'sort numbers; echo said >&2; date > "$GREY_OUT/now.txt"']
task = {"command": command, "outputs": ["*.txt"]}
task["inputs"] = [
    {"path": "numbers", "digest": blob.digest, "size_bytes": blob.size_bytes}
]
request = JobRequest.from_dict(
    {"name": "generated", "labels": {"from": "python"}, "tasks": [task]}
)
created = submit_job.sync(client=client, body=request, idempotency_key="generated-1")
again = submit_job.sync(client=client, body=request, idempotency_key="generated-1")
assert not created.duplicate and again.duplicate and again.job == created.job, (
    created,
    again,
)

job = get_job.sync(created.job, client=client, wait_ms=60000)
assert job.ended and job.counts.completed == 1, job
status = get_task.sync(created.first_task, client=client)
assert status.state == TaskState.COMPLETED and status.result.exit_code == 0, status
assert (
    get_task_logs.sync(created.first_task, client=client).payload.read() == b"1\n2\n3\n"
)
assert status.result.files[0].path == "now.txt", status
output = get_task_output.sync(created.first_task, 0, client=client).payload.read()
assert hashlib.sha256(output).hexdigest() == status.result.files[0].digest

found = list_jobs.sync(client=client, limit=1)
assert found.jobs[0].id == created.job, found
two = submit_tasks.sync(
    client=client, body=[TaskRequest(command=["true"]), TaskRequest(command=["true"])]
)
assert two.tasks == 2, two

with open("proof.json", "w") as file:
    json.dump(get_task_proof.sync(created.first_task, client=client).to_dict(), file)
with open("root.json", "w") as file:
    json.dump(get_cluster_root.sync(client=client).to_dict(), file)
print("done")
