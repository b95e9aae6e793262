package proof

import (
	"fmt"
	"slices"
	"strings"
)

const userFlag = "user="

var knownFlags = []string{"entered", "not-entered", "channel", "warning", "undeclared-reads"}

// Verdict lists what a valid proof or bundle does not show.
type Verdict struct {
	// Gaps make the check partial. Their kinds are unsuccessful, inputs, commands, entered, channel, unknown,
	// undeclared-reads and extra. An empty array is unsuccessful, because only a task file shows that it needs no proof.
	Gaps []Remark
	// OpenDoors are influences that no digest covers, and never cause a refusal. Their kinds are isolation, network,
	// mount, secret, checkpoint, warning and undeclared-reads. A gap of the kind inputs or commands can hide some.
	OpenDoors []Remark
	// NotChecked has the comparisons that this package leaves to its caller, even in a strict check. Their kinds are
	// task-file and results, and packages if a task had an environment.
	NotChecked []Remark
}

// Remark is a gap, an open door, or something that was not checked. Several may have the same kind.
type Remark struct {
	Kind string
	// Text is a sentence for people.
	Text string
}

// Partial says whether the verdict has a gap. Even without one, nothing in NotChecked was compared.
func (v *Verdict) Partial() bool { return len(v.Gaps) > 0 }

// tally has, for each thing that is said about tasks, the first of them and the number of further ones.
type tally []tallied

type tallied struct {
	kind, predicate string
	first, more     uint64
}

func (t *tally) addIf(applies bool, task uint64, kind, predicate string) {
	if !applies {
		return
	}
	if known := slices.IndexFunc(*t, func(said tallied) bool { return said.predicate == predicate }); known >= 0 {
		(*t)[known].more++
	} else {
		*t = append(*t, tallied{kind: kind, predicate: predicate, first: task})
	}
}

func (t *tally) remarks() []Remark {
	var remarks []Remark
	for _, said := range *t {
		others := ""
		if said.more > 0 {
			others = fmt.Sprintf(" and %d more", said.more)
		}
		remarks = append(remarks, Remark{said.kind, fmt.Sprintf("Task t%d%s %s.", said.first, others, said.predicate)})
	}
	return remarks
}

type findings struct {
	gaps, doors, unchecked tally
	hasLoneHeader          bool
}

// execution notes the gaps and the open doors that a statement shows.
func (f *findings) execution(task uint64, e *Execution) {
	isUnknown := func(flag string) bool {
		return !slices.Contains(knownFlags, flag) && !strings.HasPrefix(flag, userFlag)
	}
	f.gaps.addIf(e.has("entered"), task, "entered", "had somebody enter, who could change the result")
	f.gaps.addIf(!e.isSuccess(), task, "unsuccessful", "did not succeed")
	f.gaps.addIf(e.has("channel"), task, "channel", "had a channel, over which the tenant could send any data")
	f.gaps.addIf(!e.isNoop() && !e.has("entered") && !e.has("not-entered"), task, "unknown",
		"ran before an upgrade, so it is unknown whether somebody entered")
	f.gaps.addIf(slices.ContainsFunc(e.Flags, isUnknown), task, "unknown",
		"had a flag that only a later version of Grey knows")
	f.gaps.addIf(e.has("undeclared-reads"), task, "undeclared-reads",
		"had undeclared reads: data of the worker that no hash covers")
	f.doors.addIf(!e.isNoop() && e.SandboxLevel != "full", task, "isolation",
		"ran below the isolation level `full`, within reach of the worker's files and other tasks")
	f.doors.addIf(e.has("undeclared-reads"), task, "undeclared-reads",
		"had undeclared reads: files of the worker that are not among the inputs")
	f.doors.addIf(e.has("warning"), task, "warning", "could get a signal before the timeout, and finish early")
}

// task notes those of a task of a bundle.
func (f *findings) task(task *bundledTask) {
	id := task.TaskID
	f.gaps.addIf(task.Execution == nil, id, "unsuccessful", "had no proof: a result may be missing, or hidden")
	if task.Execution == nil {
		return
	}
	if f.execution(id, task.Execution); task.Execution.isNoop() {
		return
	}
	f.gaps.addIf(task.Inputs == nil, id, "inputs", "had inputs that the bundle does not have")
	f.gaps.addIf(task.Program == nil, id, "commands",
		"ran commands that the bundle does not have, as after an export without --commands")
	f.doors.addIf(task.Program != nil && task.Program.hasSecret(), id, "secret", "got a secret, whose value has no digest")
	if task.Inputs != nil {
		f.unchecked.addIf(slices.ContainsFunc(task.Inputs.Files, isEnvironment), id, "packages",
			"had an environment, whose packages were not compared with a lock file")
		f.doors.addIf(task.Inputs.Network != "none", id, "network", "could use a network")
		f.doors.addIf(len(task.Inputs.Mounts) > 0, id, "mount", "had a mount: a directory of the worker, without a digest")
		f.doors.addIf(task.given.hasCheckpoint, id, "checkpoint",
			"went on from the checkpoint of an attempt whose proof is not in the bundle")
	}
}

func isEnvironment(input Input) bool { return input.Kind == "archive" && input.Path == "environment" }

func (f *findings) verdict(isStrict bool) (*Verdict, error) {
	verdict := &Verdict{Gaps: f.gaps.remarks(), OpenDoors: f.doors.remarks()}
	verdict.NotChecked = append([]Remark{
		{"task-file", "Commands, input files and the set of tasks were not compared with the expected ones."},
		{"results", "No result was compared with the signed digests."},
	}, f.unchecked.remarks()...)
	if f.hasLoneHeader {
		verdict.Gaps = append(verdict.Gaps, Remark{"extra", "The bundle has a header without a task."})
	}
	if !isStrict || !verdict.Partial() {
		return verdict, nil
	}
	var texts []string
	for _, gap := range verdict.Gaps {
		texts = append(texts, gap.Text)
	}
	return nil, refuse("strict", "%s", strings.Join(texts, " "))
}
