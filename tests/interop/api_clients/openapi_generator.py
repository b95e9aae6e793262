"""Does the main job with a client that openapi-generator made: submit, wait, read result, output and proof."""

import hashlib
import json
import os

import grey_client
from grey_client import (
    BlobsApi,
    ClusterApi,
    ErrorCode,
    JobRequest,
    JobsApi,
    Problem,
    TasksApi,
    TaskState,
)

configuration = grey_client.Configuration(
    host=os.environ["GREY_ADDR"], access_token=os.environ["GREY_TOKEN"]
)
client = grey_client.ApiClient(configuration)
blobs, cluster, jobs, tasks = (
    BlobsApi(client),
    ClusterApi(client),
    JobsApi(client),
    TasksApi(client),
)

try:
    jobs.get_job("j999999")
    raise AssertionError("an unknown job was found")
except grey_client.ApiException as error:
    assert Problem.from_json(error.body).code == ErrorCode.NOT_FOUND, error.body

content = b"3\n1\n2\n"
blob = blobs.upload_blob(content)
assert blob.digest == hashlib.sha256(content).hexdigest(), blob

command = ["sh", "-c", 'sort numbers; echo said >&2; date > "$GREY_OUT/now.txt"']
task = {"command": command, "outputs": ["*.txt"]}
task["inputs"] = [
    {"path": "numbers", "digest": blob.digest, "size_bytes": blob.size_bytes}
]
request = JobRequest.from_dict(
    {"name": "generated", "labels": {"from": "python"}, "tasks": [task]}
)
created = jobs.submit_job(request, idempotency_key="generated-2")
again = jobs.submit_job(request, idempotency_key="generated-2")
assert not created.duplicate and again.duplicate and again.job == created.job, (
    created,
    again,
)

job = jobs.get_job(created.job, wait_ms=60000)
assert job.ended and job.counts.completed == 1, job
status = tasks.get_task(created.first_task)
assert status.state == TaskState.COMPLETED and status.result.exit_code == 0, status
assert tasks.get_task_logs(created.first_task) == b"1\n2\n3\n"
assert status.result.files[0].path == "now.txt", status
output = tasks.get_task_output(created.first_task, 0)
assert hashlib.sha256(output).hexdigest() == status.result.files[0].digest

assert jobs.list_jobs(limit=1).jobs[0].id == created.job

with open("proof.json", "w") as file:
    json.dump(tasks.get_task_proof(created.first_task).to_dict(), file)
with open("root.json", "w") as file:
    json.dump(cluster.get_cluster_root().to_dict(), file)
print("done")
