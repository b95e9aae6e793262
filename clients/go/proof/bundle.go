package proof

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"slices"
)

const (
	maxBundleBytes = 8 << 30
	maxNameBytes   = 128
)

// Task is a task of a bundle that holds. No signature covers its number, its job and its name.
type Task struct {
	JobID, TaskID uint64
	Name          string
	// Execution is nil for a task without a proof. That of a cache hit names the task that computed the result.
	Execution *Execution
	// Program is nil unless the bundle discloses commands.
	Program *Program
	// Inputs is nil unless the bundle discloses them.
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

// section is the part of a bundle from a header on.
type section struct {
	job uint64
	// nextTask is the lowest number that the next task may have, and 0 before the first one.
	nextTask uint64
}

type bundleReader struct {
	sharedLines
	root     *Root
	required Requirements
	section  *section
	listings listings
	tasks    []*bundledTask
	byNumber map[uint64]*bundledTask
	// tenants has the tenant of each job.
	tenants map[uint64]string
	found   findings
	// isUnsuccessful says whether the author has noted that the job did not succeed.
	isUnsuccessful bool
}

// VerifyBundle is [CheckBundle] with a quorum as its only requirement. It does not report gaps, such as a task that
// somebody entered. The error is a [*Refusal].
func VerifyBundle(file io.Reader, root *Root, quorum int) ([]Task, error) {
	tasks, _, err := CheckBundle(file, root, Requirements{Quorum: quorum})
	return tasks, err
}

// CheckBundle checks a file of `grey job proof --bundle`: the proof of each task, its program, that it got the files
// that its sources wrote, and that the bundle has the form in which Grey writes one. It returns each task once, in the
// order of the file. The error is a [*Refusal], unless the requirements are invalid.
//
// It refuses the bundle of a job that has not succeeded. Its verdict is that of `grey verify` without --task-file and
// --results, with the gaps of the kinds task-file and results in NotChecked. So even after a strict check, the caller
// must compare the returned programs, inputs and files with the expected ones, and check that no task is missing.
func CheckBundle(file io.Reader, root *Root, required Requirements) ([]Task, *Verdict, error) {
	if err := required.validate(); err != nil {
		return nil, nil, err
	}
	memory := &budget{file: file, fixedBytes: required.MaxMemoryBytes}
	b := &bundleReader{
		sharedLines: sharedLines{memory: memory, certificates: map[digest]any{}, fresh: map[string]bool{}},
		root:        root,
		required:    required,
		listings:    listings{complete: map[string][]File{}},
		byNumber:    map[uint64]*bundledTask{},
		tenants:     map[uint64]string{},
	}
	if err := eachLine(memory, b.line); err != nil {
		return nil, nil, err
	}
	if err := b.finish(); err != nil {
		return nil, nil, err
	}
	files := &chain{tasks: b.byNumber, listings: b.listings.complete, memory: memory}
	tasks := make([]Task, len(b.tasks))
	for position, task := range b.tasks {
		if task.from != nil {
			if err := files.follow(task); err != nil {
				return nil, nil, refuse("chain", "t%d: %v", task.TaskID, err)
			}
		}
		b.found.task(task)
		tasks[position] = task.Task
	}
	verdict, err := b.found.verdict(required.Strict)
	if err != nil {
		return nil, nil, err
	}
	if task := b.firstFailure(); task != nil && !required.AllowUnsuccessful {
		return nil, nil, refuse("unsuccessful", "t%d did not succeed; AllowUnsuccessful accepts that", task.TaskID)
	}
	return tasks, verdict, nil
}

// firstFailure is nil unless the bundle itself shows that its job has not succeeded. A task without a proof need not:
// an empty array has one such task.
func (b *bundleReader) firstFailure() *bundledTask {
	type array struct {
		job  uint64
		name string
	}
	sizes := map[array]int{}
	for _, task := range b.tasks {
		sizes[array{task.JobID, task.Name}]++
	}
	for _, task := range b.tasks {
		isOfArray := task.Name != "" && sizes[array{task.JobID, task.Name}] > 1
		if !task.Execution.isSuccess() && (task.Execution != nil || isOfArray || b.isUnsuccessful) {
			return task
		}
	}
	return nil
}

// eachLine reads a file that may be compressed.
func eachLine(file io.Reader, take func([]byte) error) error {
	buffered := bufio.NewReader(file)
	file = buffered
	if magic, _ := buffered.Peek(2); bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		unpacked, err := gzip.NewReader(buffered)
		if err != nil {
			return refuse("format", "%v", err)
		}
		file = unpacked
	}
	limited := &io.LimitedReader{R: file, N: maxBundleBytes}
	lines := bufio.NewScanner(limited)
	lines.Buffer(nil, maxProofBytes)
	for count := 1; lines.Scan(); count++ {
		if err := take(lines.Bytes()); err != nil {
			refusal := &Refusal{Check: "format", Reason: err.Error()}
			errors.As(err, &refusal)
			return refuse(refusal.Check, "line %d: %s", count, refusal.Reason)
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) || limited.N == 0 {
		return refuse("format", "it is beyond the limits of 16 MiB for a line and 8 GiB for a bundle")
	}
	if lines.Err() != nil {
		return refuse("format", "%v", lines.Err())
	}
	return nil
}

func (b *bundleReader) line(text []byte) error {
	if err := b.memory.check(2 * parsedBytes(text)); err != nil {
		return err
	}
	value, err := parse(text)
	if err != nil {
		return err
	}
	line, _ := value.(object)
	if len(line) != 1 || b.section == nil {
		header := b.object(value, "type", "job_id")
		b.constant(header["type"], "urn:grey:provenance:v1")
		b.endSection()
		b.section = &section{job: b.integer(header["job_id"])}
		return b.err
	}
	for kind, content := range line {
		switch kind {
		case "directory":
			part := b.listing(content)
			if b.err == nil && part.isAttachment() && part.entries[0].Path == "unsuccessful" {
				b.isUnsuccessful = true
			}
			if b.err == nil && part.isAttachment() && part.entries[0].Path == "verdict" {
				return b.addVerdict(part.entries[0].target)
			} else if b.err == nil {
				return b.listings.add(part, b.memory)
			}
		case "task":
			task, err := b.task(content)
			if err != nil {
				return err
			}
			clear(b.fresh)
			b.verdicts = nil
			return b.add(task)
		default:
			b.read(kind, content, text)
		}
	}
	return b.err
}

func (b *bundleReader) endSection() {
	if b.section != nil && b.section.nextTask == 0 {
		b.found.hasLoneHeader = true
	}
}

// task checks the proof and the program of a task.
func (b *bundleReader) task(value any) (task *bundledTask, err error) {
	members := b.object(value, "id", "name", "attempt?", "program_salt?", "inputs?")
	id := b.integer(members["id"])
	task = &bundledTask{Task: Task{JobID: b.section.job, TaskID: id, Name: b.text(members["name"])}}
	var sealed *manifest
	if attempt, isThere := members["attempt"]; isThere {
		var proof object
		if proof, sealed = b.proof(attempt); b.err != nil {
			return nil, b.err
		}
		if task.Execution, err = verifyDocument(proof, b.root, b.required.Quorum); err != nil {
			return nil, err
		}
		if sealed != nil {
			if !bytes.Equal(b.hex(proof["leaf"].(object)["salt"], 16), sealed.leafSalt()) {
				return nil, refuse("manifest", "t%d: its worker has not signed its manifest", id)
			}
			task.Execution.Version = 3
		}
	}
	if salt, isThere := members["program_salt"]; isThere {
		if sealed == nil || b.program == nil {
			return nil, fmt.Errorf("t%d needs a statement of version 3, and an earlier line with its program", id)
		}
		b.use("program")
		if task.Program = b.program; sha(b.hex(salt, 16), b.program.digest[:]) != sealed.program {
			return nil, refuse("manifest", "t%d: its worker signed another command than the bundle names", id)
		}
	}
	if inputs, isThere := members["inputs"]; isThere {
		if sealed == nil || b.given == nil || b.sources == nil {
			return nil, fmt.Errorf("t%d needs a statement of version 3, and earlier lines with its inputs", id)
		}
		b.use("given")
		b.use("sources")
		disclosed := b.object(inputs, "salt", "index", "item?")
		task.sealed, task.given, task.from = sealed.inputs, b.given, b.sources
		task.salt, task.index = b.hex(disclosed["salt"], 16), b.small(disclosed["index"])
		if item, isThere := disclosed["item"]; isThere {
			task.item = b.item(item)
			b.memory.keep(canonical(item))
		}
	}
	return task, b.err
}

// add checks the unsigned number, job and name of a task, and keeps it.
func (b *bundleReader) add(task *bundledTask) error {
	id := task.TaskID
	if id < b.section.nextTask {
		return refuse("bundle", "t%d comes twice, or out of order", id)
	}
	b.section.nextTask = id + 1
	if len(task.Name) > maxNameBytes {
		return refuse("bundle", "the name of t%d has more than %d bytes", id, maxNameBytes)
	}
	if task.Execution != nil {
		if err := b.checkOrigin(task.Task); err != nil {
			return err
		}
	}
	first, isRepeated := b.byNumber[id]
	b.found.gaps.addIf(isRepeated, id, "extra", "came twice in the bundle")
	if !isRepeated {
		b.tasks, b.byNumber[id] = append(b.tasks, task), task
		b.memory.keepTask(task.Task)
	} else if first.JobID != task.JobID || first.Name != task.Name || !isSameAttempt(first.Execution, task.Execution) {
		return refuse("bundle", "2 different tasks have the number t%d", id)
	}
	return nil
}

func isSameAttempt(left, right *Execution) bool {
	if left == nil || right == nil {
		return left == right
	}
	return left.JobID == right.JobID && left.TaskID == right.TaskID && left.Attempt == right.Attempt
}

// checkOrigin checks that Grey could have given a task its proof, and that the reader accepts where it ran.
func (b *bundleReader) checkOrigin(task Task) error {
	id, signed := task.TaskID, task.Execution
	if signed.TaskID == id && signed.JobID != task.JobID {
		return refuse("bundle", "t%d belongs to j%d, and the bundle has it in j%d", id, signed.JobID, task.JobID)
	}
	if signed.TaskID != id && (signed.Version != 3 || !signed.isSuccess() || signed.has("entered")) {
		return refuse("bundle", "t%d has the proof of t%d, which cannot be a cache hit", id, signed.TaskID)
	}
	if tenant, isKnown := b.tenants[task.JobID]; isKnown && tenant != signed.Tenant {
		return refuse("bundle", "t%d ran for another tenant than the rest of its job", id)
	}
	b.tenants[task.JobID] = signed.Tenant
	return b.required.check(id, signed)
}

// finish applies the rules that need all lines.
func (b *bundleReader) finish() error {
	b.endSection()
	if !slices.ContainsFunc(b.tasks, func(task *bundledTask) bool { return task.Execution != nil }) {
		return refuse("format", "the bundle has no proof")
	}
	hasCommands := slices.ContainsFunc(b.tasks, func(task *bundledTask) bool { return task.Program != nil })
	for _, task := range b.tasks {
		if hasCommands && task.Program == nil && task.Execution != nil && task.Execution.Version == 3 {
			return refuse("bundle", "it hides the command of t%d, and shows those of other tasks", task.TaskID)
		}
	}
	if b.unused > 0 {
		return refuse("bundle", "it has %d line(s) that no task uses", b.unused)
	}
	if err := b.checkReproduced(); err != nil {
		return err
	}
	return b.listings.close()
}
