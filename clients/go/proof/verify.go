package proof

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	reportType    = "application/vnd.grey.report.v1+json"
	maxProofBytes = 16 << 20
)

// Refusal is the error of a proof that does not hold.
type Refusal struct {
	// Check is the check that failed: format, cluster, issuers, certificate, validity, signature, statement,
	// acceptance, inclusion, checkpoint, quorum, result, stdout, files, execution, manifest, bundle, chain, verdicts,
	// required, owners, unsuccessful or strict.
	Check  string
	Reason string
}

func (r *Refusal) Error() string { return "proof: " + r.Check + ": " + r.Reason }

func refuse(check, format string, arguments ...any) error {
	return &Refusal{Check: check, Reason: fmt.Sprintf(format, arguments...)}
}

// Execution is the content of a proof that holds.
type Execution struct {
	// Version is that of the statement: 1, 2, or 3 in a bundle.
	Version int
	// JobID and TaskID are the numbers of the job and the task: 7 for j7.
	JobID, TaskID uint64
	Attempt       uint32
	Tenant        string
	// Worker is the identity of the node.
	Worker string
	// Owner is the certified owner of the worker, or empty.
	Owner string
	// Executor is process or noop.
	Executor string
	// Flags are the signed facts about influences that no digest covers: entered, not-entered, channel, warning,
	// undeclared-reads, user=NAME:UID, and those of later versions.
	Flags []string
	// SandboxLevel is the isolation level that the worker enforced.
	SandboxLevel string
	Tier         string
	// Outcome is exited, signaled or another word, and ExitCode is nil for all others.
	Outcome  string
	ExitCode *uint32
	// StartedAt is by the worker's clock.
	StartedAt       time.Time
	Duration        time.Duration
	CPUTime         time.Duration
	PeakMemoryBytes uint64
	Stdout          Content
	Files           []File
	// Signers are the identities of the servers that signed the cluster's log.
	Signers []string
	// Reproductions are those that the verdicts of a bundle show. Its author can leave out any verdict.
	Reproductions []Reproduction

	// judgedOwners are the owners that the verdicts name for the worker.
	judgedOwners []string
	// execKey is sealed in version 2.
	execKey digest
}

// User returns the name and the id of the Unix user as whom the task ran, as in ada:1500. It is empty unless an operator
// had mapped the submitter to one.
func (e *Execution) User() string {
	for _, flag := range e.Flags {
		if user, found := strings.CutPrefix(flag, userFlag); found {
			return user
		}
	}
	return ""
}

func (e *Execution) has(flag string) bool { return slices.Contains(e.Flags, flag) }

func (e *Execution) isNoop() bool { return e.Executor == "noop" }

// isSuccess is false for a task without a proof.
func (e *Execution) isSuccess() bool {
	return e != nil && e.Outcome == "exited" && e.ExitCode != nil && *e.ExitCode == 0
}

// Content is the length of a file or stream, and its SHA-256 in hexadecimal digits.
type Content struct {
	SizeBytes uint64
	Digest    string
}

// File is an output file. Its path may have any bytes.
type File struct {
	Path       string
	Executable bool
	Content
}

// statement has the values that version 1 and version 2 have in common.
type statement struct {
	execution                                  Execution
	cluster, certificate, worker, result, leaf digest
	end                                        time.Time
	// outcome and code are signed by themselves in version 1 only.
	outcome *string
	code    *uint32
}

// Verify checks a proof file. At least quorum different servers must have signed the cluster's log, and at least as
// many as the root file requires. The error is a [*Refusal].
//
// It also accepts a task that failed, or that somebody entered. [Check] reports both.
func Verify(file []byte, root *Root, quorum int) (*Execution, error) {
	if len(file) > maxProofBytes {
		return nil, refuse("format", "the file has more than %d bytes", maxProofBytes)
	}
	document, err := parse(file)
	if err != nil {
		return nil, refuse("format", "%v", err)
	}
	return verifyDocument(document, root, quorum)
}

// Check verifies a proof file and holds it to the requirements. Its verdict is that of `grey verify`, with the gaps of
// the kinds task-file and results in NotChecked: compare the output with the methods of [Execution]. Only a bundle
// shows a network, a mount, a secret or a checkpoint. The error is a [*Refusal], unless the requirements are invalid.
func Check(file []byte, root *Root, required Requirements) (*Execution, *Verdict, error) {
	if err := required.validate(); err != nil {
		return nil, nil, err
	}
	if required.Reproduced > 0 {
		return nil, nil, fmt.Errorf("proof: Reproduced needs a bundle; call CheckBundle")
	}
	execution, err := Verify(file, root, required.Quorum)
	if err != nil {
		return nil, nil, err
	}
	if err := required.check(execution.TaskID, execution); err != nil {
		return nil, nil, err
	}
	found := &findings{}
	found.execution(execution.TaskID, execution)
	verdict, err := found.verdict(required.Strict)
	if err != nil {
		return nil, nil, err
	}
	return execution, verdict, nil
}

func verifyDocument(document any, root *Root, quorum int) (*Execution, error) {
	r := &reader{}
	members := r.object(document, "type", "statement", "result", "leaf", "report", "signature", "certificate", "log",
		"issuers?", "verdicts?")
	leaf := r.object(members["leaf"], "index", "salt", "path")
	var found *statement
	switch kind := r.text(members["type"]); kind {
	case "urn:grey:proof:v1":
		found = r.statementV1(members["statement"], r.hex(leaf["salt"], 32))
	case "urn:grey:proof:v2":
		found = r.statementV2(members["statement"], r.hex(leaf["salt"], 16))
	default:
		return nil, refuse("format", "%.80q is not a type of proof", kind)
	}
	resultHash := r.result(members["result"], &found.execution)
	report := r.object(members["report"], "certificate", "cluster", "incarnation", "leaf_count", "root", "sequence",
		"worker_id")
	r.integer(report["incarnation"])
	r.integer(report["sequence"])
	signature := r.envelopeBase64(members["signature"])
	worker := r.envelope(members["certificate"])
	var issuers []envelope
	if given, isThere := members["issuers"]; isThere {
		issuers = r.envelopes(given)
	}
	log := r.log(members["log"])
	reportCluster, reportCertificate := r.digest(report["cluster"]), r.digest(report["certificate"])
	reportWorker, reportRoot := r.digest(report["worker_id"]), r.digest(report["root"])
	leafIndex, leafCount, leafPath := r.small(leaf["index"]), r.small(report["leaf_count"]), r.digests(leaf["path"])
	if r.err != nil {
		return nil, refuse("format", "%v", r.err)
	}

	if found.cluster != root.cluster || reportCluster != root.cluster {
		return nil, refuse("cluster", "the proof belongs to another cluster")
	}
	trust, err := newTrust(root, issuers)
	if err != nil {
		return nil, refuse("issuers", "%v", err)
	}
	certificate, err := trust.certificate(worker, "worker")
	if err != nil {
		return nil, refuse("certificate", "%v", err)
	}
	if found.certificate != certificate.id || reportCertificate != certificate.id || found.worker != certificate.node ||
		reportWorker != certificate.node || found.execution.Tier != certificate.tier {
		return nil, refuse("certificate", "statement, report and certificate do not name the same worker")
	}
	found.execution.Tier, found.execution.Owner, _ = strings.Cut(certificate.tier, "+owner=")
	started := found.execution.StartedAt
	if started.Before(certificate.notBefore) || found.end.Before(started) || found.end.After(certificate.notAfter) {
		return nil, refuse("validity", "the execution lies outside the validity of the worker's certificate")
	}
	header := canonical(withType(report, "urn:grey:report:v1"))
	if !isSigned(certificate.key, signedBytes(reportType, header), signature) {
		return nil, refuse("signature", "the worker has not signed the report")
	}
	if !leadsTo(reportRoot, found.leaf, uint64(leafIndex), uint64(leafCount), leafPath) {
		return nil, refuse("statement", "the statement does not lead to the signed root")
	}
	if found.result != resultHash || found.outcome != nil && *found.outcome != found.execution.Outcome ||
		found.outcome != nil && !equal(found.code, found.execution.ExitCode) {
		return nil, refuse("result", "the result is not the signed one")
	}
	if log.report != domainHash("grey/report/v1", field(header), field(signature)) {
		return nil, refuse("acceptance", "the log entry belongs to another report")
	}
	if slices.Contains(log.refused, leafIndex) {
		return nil, refuse("acceptance", "the cluster refused the attempt")
	}
	size, logRoot, signers, err := trust.checkpoint(log.checkpoint, log.servers)
	if err != nil {
		return nil, refuse("checkpoint", "%v", err)
	}
	if !leadsTo(logRoot, log.leaf, log.position, size, log.path) {
		return nil, refuse("inclusion", "the log does not have the entry")
	}
	if len(signers) < int(root.required) {
		return nil, refuse("checkpoint", "%d servers signed; the root file requires %d", len(signers), root.required)
	}
	if len(signers) < quorum {
		return nil, refuse("quorum", "%d servers signed; %d are required", len(signers), quorum)
	}
	if verdicts, isThere := members["verdicts"]; isThere {
		if err := found.judge(verdicts, logRoot, size); err != nil {
			return nil, err
		}
	}
	found.execution.Signers = signers
	return &found.execution, nil
}

func equal(left, right *uint32) bool {
	return left == nil && right == nil || left != nil && right != nil && *left == *right
}

// withType adds the member that reports and log entries have only in their signed form.
func withType(members object, kind string) object {
	typed := object{"type": kind}
	for name, value := range members {
		typed[name] = value
	}
	return typed
}

// subject reads the members around the predicate, and returns the predicate and the digest of the subject.
func (r *reader) subject(value any, kind string) (predicate any, result digest, name string) {
	members := r.object(value, "_type", "predicate", "predicateType", "subject")
	r.constant(members["_type"], "https://in-toto.io/Statement/v1")
	r.constant(members["predicateType"], kind)
	subjects := r.array(members["subject"])
	if len(subjects) != 1 {
		r.fail("the statement does not have exactly one subject")
		return nil, digest{}, ""
	}
	subject := r.object(subjects[0], "digest", "name")
	result = r.digest(r.object(subject["digest"], "sha256")["sha256"])
	return members["predicate"], result, r.text(subject["name"])
}

func (r *reader) checkName(name string, task uint64) {
	if name != fmt.Sprintf("grey:task:%d:result", task) {
		r.fail("the subject is not the result of the task")
	}
}

func (r *reader) statementV1(value any, salt []byte) *statement {
	predicate, subject, name := r.subject(value, "urn:grey:predicate:execution:v1")
	members := r.object(predicate, "assignment_index", "assignment_term", "attempt_epoch", "certificate", "cluster",
		"completed_at", "cpu_time_us", "duration_us", "exec_key", "executor", "exit_code", "job_id", "outcome",
		"peak_memory_bytes", "result_hash", "sandbox_level", "started_at", "task_id", "tenant", "tier", "usage_source",
		"worker_id")
	found := &statement{end: r.time(members["completed_at"]), result: r.digest(members["result_hash"])}
	r.context(members, found)
	r.attempt(members, found)
	found.execution.Version = 1
	found.execution.execKey = r.digest(members["exec_key"])
	outcome := r.text(members["outcome"])
	found.outcome, found.code = &outcome, r.exitCode(members["exit_code"])
	r.checkName(name, found.execution.TaskID)
	if subject != found.result {
		r.fail("the subject has another digest than the result")
	}
	found.leaf = sha([]byte{0}, salt, canonical(value))
	return found
}

func (r *reader) statementV2(value any, salt []byte) *statement {
	predicate, subject, name := r.subject(value, "urn:grey:predicate:execution:v2")
	members := r.object(predicate, "attempt", "context")
	context := r.object(members["context"], "certificate", "cluster", "executor", "sandbox_level", "tenant", "tier",
		"usage_source", "worker_id")
	attempt := r.object(members["attempt"], "assignment_index", "assignment_term", "attempt_epoch", "cpu_time_us",
		"duration_us", "job_id", "peak_memory_bytes", "sealed_exec_key", "started_at", "task_id")
	found := &statement{result: subject}
	r.context(context, found)
	r.attempt(attempt, found)
	execution := &found.execution
	execution.Version = 2
	execution.execKey = r.digest(attempt["sealed_exec_key"])
	found.end = execution.StartedAt.Add(execution.Duration.Truncate(time.Millisecond))
	r.checkName(name, execution.TaskID)
	digestOfContext := sha(canonical(context))
	found.leaf = sha([]byte{0}, salt, number(execution.JobID), number(execution.TaskID),
		binary.LittleEndian.AppendUint32(nil, execution.Attempt), number(uint64(execution.StartedAt.UnixMilli())),
		number(r.integer(attempt["duration_us"])), number(r.integer(attempt["cpu_time_us"])),
		number(execution.PeakMemoryBytes), number(r.integer(attempt["assignment_term"])),
		number(r.integer(attempt["assignment_index"])), execution.execKey[:], subject[:], digestOfContext[:])
	return found
}

func (r *reader) context(members object, found *statement) {
	found.certificate = r.digest(members["certificate"])
	found.cluster = r.digest(members["cluster"])
	found.worker = r.digest(members["worker_id"])
	r.text(members["usage_source"])
	found.execution.Worker = found.worker.String()
	names := strings.Split(r.text(members["executor"]), "+")
	found.execution.Executor, found.execution.Flags = names[0], names[1:]
	found.execution.SandboxLevel = r.text(members["sandbox_level"])
	found.execution.Tenant = r.text(members["tenant"])
	found.execution.Tier = r.text(members["tier"])
}

func (r *reader) attempt(members object, found *statement) {
	r.integer(members["assignment_index"])
	r.integer(members["assignment_term"])
	found.execution.Attempt = r.small(members["attempt_epoch"])
	found.execution.JobID = r.integer(members["job_id"])
	found.execution.TaskID = r.integer(members["task_id"])
	found.execution.StartedAt = r.time(members["started_at"])
	found.execution.Duration = r.microseconds(members["duration_us"])
	found.execution.CPUTime = r.microseconds(members["cpu_time_us"])
	found.execution.PeakMemoryBytes = r.integer(members["peak_memory_bytes"])
}

// microseconds reads a time. 2^53 µs fit in a duration.
func (r *reader) microseconds(value any) time.Duration {
	return time.Duration(r.integer(value)) * time.Microsecond
}

// result reads the result into the execution, and returns its hash.
func (r *reader) result(value any, to *Execution) digest {
	members := r.object(value, "outcome_class", "exit_code", "stdout_size_bytes", "stdout_digest", "files")
	to.Outcome, to.ExitCode = r.text(members["outcome_class"]), r.exitCode(members["exit_code"])
	stdout := r.digest(members["stdout_digest"])
	to.Stdout = Content{SizeBytes: r.integer(members["stdout_size_bytes"]), Digest: stdout.String()}
	type file struct {
		path string
		rest []byte
	}
	var files []file
	for _, element := range r.array(members["files"]) {
		members := r.object(element, "path?", "path_base64?", "executable", "size_bytes", "digest")
		var path string
		if text, isText := members["path"]; isText {
			path = r.text(text)
		} else {
			path = string(r.base64(members["path_base64"]))
		}
		if len(members) != 4 {
			r.fail("a file needs either `path` or `path_base64`")
		}
		content := r.digest(members["digest"])
		found := File{Path: path, Executable: r.flag(members["executable"])}
		found.Content = Content{SizeBytes: r.integer(members["size_bytes"]), Digest: content.String()}
		to.Files = append(to.Files, found)
		var executable uint64
		if found.Executable {
			executable = 1
		}
		rest := append(number(executable), number(found.SizeBytes)...)
		files = append(files, file{path, append(rest, field(content[:])...)})
	}
	slices.SortFunc(files, func(left, right file) int { return bytes.Compare([]byte(left.path), []byte(right.path)) })
	var code []byte
	if to.ExitCode != nil {
		code = binary.LittleEndian.AppendUint32(nil, *to.ExitCode)
	}
	parts := [][]byte{field([]byte(to.Outcome)), field(code), number(to.Stdout.SizeBytes), field(stdout[:]),
		number(uint64(len(files)))}
	for position, each := range files {
		if position > 0 && files[position-1].path == each.path {
			r.fail("the result names the file %.80q twice", each.path)
		}
		parts = append(parts, field([]byte(each.path)), each.rest)
	}
	return domainHash("grey/result/v1", parts...)
}

// receipt shows that the log has the entry that accepted a report.
type receipt struct {
	report     digest
	refused    []uint32
	leaf       digest
	position   uint64
	path       []digest
	checkpoint string
	servers    []envelope
}

func (r *reader) log(value any) receipt {
	members := r.object(value, "entry", "position", "path", "checkpoint", "servers")
	entry := r.object(members["entry"], "index", "refused", "report_digest", "term")
	r.integer(entry["index"])
	r.integer(entry["term"])
	found := receipt{
		report:     r.digest(entry["report_digest"]),
		leaf:       sha([]byte{0}, canonical(withType(entry, "urn:grey:log:report:v1"))),
		position:   r.integer(members["position"]),
		path:       r.digests(members["path"]),
		checkpoint: r.text(members["checkpoint"]),
		servers:    r.envelopes(members["servers"]),
	}
	for _, index := range r.array(entry["refused"]) {
		found.refused = append(found.refused, r.small(index))
	}
	return found
}
