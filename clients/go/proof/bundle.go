package proof

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
)

const maxBundleBytes = 8 << 30

// Task is a task of a bundle that holds. No signature covers its number, its job and its name.
type Task struct {
	JobID, TaskID uint64
	Name          string
	// Execution is nil for a task without a proof. That of a cache hit names the task that computed the result.
	Execution *Execution
	// Program is nil unless the bundle discloses commands.
	Program *Program
	// Inputs is nil if they were not compared: the bundle does not have them, or they include more than 8,192 output
	// files of other tasks, which only `grey verify` can follow.
	Inputs *Inputs
}

// bundledTask is a task whose inputs are still to be compared, because their sources may follow it.
type bundledTask struct {
	Task
	sealed digest
	salt   []byte
	given  *given
	from   *sources
	index  uint32
	item   *Item
}

// bundleReader has the latest of the lines that tasks share.
type bundleReader struct {
	reader
	root               *Root
	quorum             int
	job                *uint64
	certificates       map[digest]any
	checkpoint, report object
	program            *Program
	given              *given
	sources            *sources
	tasks              []bundledTask
}

// VerifyBundle checks a file of `grey job proof --bundle`: the proof of each task, its program, and that it got the
// files that the tasks before it wrote. The quorum is that of [Verify]. The error is a [*Refusal].
func VerifyBundle(file io.Reader, root *Root, quorum int) ([]Task, error) {
	buffered := bufio.NewReader(file)
	file = buffered
	if magic, _ := buffered.Peek(2); bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		unpacked, err := gzip.NewReader(buffered)
		if err != nil {
			return nil, refuse("format", "%v", err)
		}
		file = unpacked
	}
	limited := &io.LimitedReader{R: file, N: maxBundleBytes}
	lines := bufio.NewScanner(limited)
	lines.Buffer(nil, maxProofBytes)
	b := &bundleReader{root: root, quorum: quorum, certificates: map[digest]any{}}
	for count := 1; lines.Scan(); count++ {
		if err := b.line(lines.Bytes()); err != nil {
			refusal := &Refusal{Check: "format", Reason: err.Error()}
			errors.As(err, &refusal)
			return nil, refuse(refusal.Check, "line %d: %s", count, refusal.Reason)
		}
	}
	if lines.Err() != nil {
		return nil, refuse("format", "%v", lines.Err())
	}
	if limited.N == 0 {
		return nil, refuse("format", "the bundle has more than 8 GiB")
	}
	return followChain(b.tasks)
}

func (b *bundleReader) line(text []byte) error {
	value, err := parse(text)
	if err != nil {
		return err
	}
	if line, _ := value.(object); len(line) != 1 || b.job == nil {
		header := b.object(value, "type", "job_id")
		b.constant(header["type"], "urn:grey:provenance:v1")
		job := b.integer(header["job_id"])
		b.job = &job
		return b.err
	}
	for kind, content := range value.(object) {
		switch kind {
		case "certificate":
			b.certificates[sha(b.envelope(content).payload)] = content
		case "checkpoint":
			b.checkpoint = b.object(content, "note", "servers")
		case "report":
			b.report = b.object(content, "header", "signature", "certificate", "issuers", "entry", "position", "path")
		case "program":
			b.program = b.reader.program(content)
		case "given":
			b.given = b.reader.given(content)
		case "sources":
			b.sources = b.reader.sources(content)
		case "directory":
			// Its entries only help to name a file that differs.
		case "task":
			return b.task(content)
		default:
			b.fail("%.80q is not a kind of lines", kind)
		}
	}
	return b.err
}

func (b *bundleReader) certificate(id any) any {
	certificate, isThere := b.certificates[b.digest(id)]
	if !isThere {
		b.fail("no earlier line has the certificate %v", id)
	}
	return certificate
}

func (b *bundleReader) certificateList(ids any) []any {
	certificates := []any{}
	for _, id := range b.array(ids) {
		certificates = append(certificates, b.certificate(id))
	}
	return certificates
}

// proof joins an attempt with the latest report and checkpoint. A statement of version 3 becomes one of version 2 and
// its manifest.
func (b *bundleReader) proof(attempt any) (proof object, sealed *manifest) {
	versions := b.object(attempt, "v1?", "v2?", "v3?")
	if len(versions) != 1 || b.report == nil || b.checkpoint == nil {
		b.fail("an attempt needs one version, and earlier lines with its report and checkpoint")
		return nil, nil
	}
	for version, content := range versions {
		proof = maps.Clone(b.object(content, "statement", "result", "leaf"))
		if version == "v3" {
			statement := b.object(proof["statement"], "_type", "predicate", "predicateType", "subject")
			b.constant(statement["predicateType"], "urn:grey:predicate:execution:v3")
			predicate := b.object(statement["predicate"], "attempt", "context", "manifest")
			members := b.object(predicate["manifest"], "program", "inputs")
			sealed = &manifest{b.digest(members["program"]), b.digest(members["inputs"])}
			delete(predicate, "manifest")
			version, statement["predicateType"] = "v2", "urn:grey:predicate:execution:v2"
		}
		proof["type"] = "urn:grey:proof:" + version
	}
	proof["report"], proof["signature"] = b.report["header"], b.report["signature"]
	proof["certificate"], proof["issuers"] = b.certificate(b.report["certificate"]), b.certificateList(b.report["issuers"])
	proof["log"] = object{"entry": b.report["entry"], "position": b.report["position"], "path": b.report["path"],
		"checkpoint": b.checkpoint["note"], "servers": b.certificateList(b.checkpoint["servers"])}
	return proof, sealed
}

func (b *bundleReader) task(value any) (err error) {
	members := b.object(value, "id", "name", "attempt?", "program_salt?", "inputs?")
	task := bundledTask{Task: Task{JobID: *b.job, TaskID: b.integer(members["id"]), Name: b.text(members["name"])}}
	var sealed *manifest
	if attempt, isThere := members["attempt"]; isThere {
		var proof object
		if proof, sealed = b.proof(attempt); b.err != nil {
			return b.err
		}
		if task.Execution, err = verifyDocument(proof, b.root, b.quorum); err != nil {
			return err
		}
		if sealed != nil {
			if !bytes.Equal(b.hex(proof["leaf"].(object)["salt"], 16), sealed.leafSalt()) {
				return refuse("manifest", "the worker has not signed the manifest of t%d", task.TaskID)
			}
			task.Execution.Version = 3
		}
	}
	if salt, isThere := members["program_salt"]; isThere {
		if sealed == nil || b.program == nil {
			return fmt.Errorf("t%d needs a statement of version 3, and an earlier line with its program", task.TaskID)
		}
		if task.Program = b.program; sha(b.hex(salt, 16), b.program.digest[:]) != sealed.program {
			return refuse("manifest", "the worker signed another program for t%d", task.TaskID)
		}
	}
	if inputs, isThere := members["inputs"]; isThere {
		if sealed == nil || b.given == nil || b.sources == nil {
			return fmt.Errorf("t%d needs a statement of version 3, and earlier lines with its inputs", task.TaskID)
		}
		disclosed := b.object(inputs, "salt", "index", "item?")
		task.sealed, task.given, task.from = sealed.inputs, b.given, b.sources
		task.salt, task.index = b.hex(disclosed["salt"], 16), b.small(disclosed["index"])
		if item, isThere := disclosed["item"]; isThere {
			task.item = b.item(item)
		}
	}
	b.tasks = append(b.tasks, task)
	return b.err
}
