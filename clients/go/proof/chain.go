package proof

import (
	"fmt"
	"slices"
)

const (
	// maxListedInputs is the most output files of other tasks that an attempt gets one by one.
	maxListedInputs = 8192
	// maxSourceFiles is the most files that a task gets, and the most items of an array.
	maxSourceFiles = 1_000_000
	// wholeResult is the path of the only file of a result whose files are too many to list.
	wholeResult = "."
)

// run is a series of tasks whose files an attempt got in a directory. Without a directory, they gave it its item.
type run struct {
	directory    string
	first, count uint64
}

// sources are the runs of neighbouring tasks, and the files that these give.
type sources struct {
	runs []run

	isResolved, isUnlisted, hasItems bool
	gathered, items                  []Input
	digest                           digest
}

func (r *reader) sources(value any) *sources {
	found := &sources{}
	for _, element := range r.array(value) {
		source := r.object(element, "path", "tasks")
		directory := r.text(source["path"])
		found.hasItems = found.hasItems || directory == ""
		for _, tasks := range r.array(source["tasks"]) {
			pair := r.array(tasks)
			if len(pair) != 2 {
				r.fail("a run of tasks needs its first number and its length")
				continue
			}
			found.runs = append(found.runs, run{directory, r.integer(pair[0]), uint64(r.small(pair[1]))})
		}
	}
	return found
}

func (s *sources) resolve(executions map[uint64]*Execution) error {
	if s.isResolved {
		return nil
	}
	for _, run := range s.runs {
		for task := run.first; task < run.first+run.count; task++ {
			execution := executions[task]
			if execution == nil || execution.Outcome != "exited" || !equal(execution.ExitCode, new(uint32)) {
				return fmt.Errorf("the bundle has no successful result of t%d", task)
			}
			for _, file := range execution.Files {
				s.add(run.directory, file)
			}
			if len(s.gathered) > maxSourceFiles || len(s.items) > maxSourceFiles {
				return fmt.Errorf("its sources have more than %d files", maxSourceFiles)
			}
		}
	}
	s.gathered, s.items = sorted(s.gathered), sorted(s.items)
	s.isResolved, s.digest = true, inputsDigest(s.gathered...)
	s.isUnlisted = s.isUnlisted || len(s.gathered) > maxListedInputs
	return nil
}

func (s *sources) add(directory string, file File) {
	input := Input{Path: file.Path, Kind: "file", Digest: file.Digest}
	if file.Executable {
		input.Kind = "executable"
	}
	switch {
	case directory == "":
		s.items, s.isUnlisted = append(s.items, input), s.isUnlisted || file.Path == wholeResult
	case file.Path == wholeResult:
		s.gathered = append(s.gathered, Input{Path: directory, Kind: "directory", Digest: file.Digest})
	default:
		input.Path = directory + "/" + file.Path
		s.gathered = append(s.gathered, input)
	}
}

func (s *sources) gives(item *Item) bool {
	if item == nil || item.File == nil {
		return false
	}
	_, isFound := slices.BinarySearchFunc(s.items, *item.File, compareInputs)
	return isFound
}

// followChain compares the sealed inputs of each task with the results of its sources.
func followChain(bundled []bundledTask) ([]Task, error) {
	executions := map[uint64]*Execution{}
	for _, task := range bundled {
		if _, isThere := executions[task.TaskID]; !isThere {
			executions[task.TaskID] = task.Execution
		}
	}
	if !slices.ContainsFunc(bundled, func(task bundledTask) bool { return task.Execution != nil }) {
		return nil, refuse("format", "the bundle has no proof")
	}
	tasks := make([]Task, len(bundled))
	for position, task := range bundled {
		tasks[position] = task.Task
		if task.from == nil {
			continue
		}
		if err := task.from.resolve(executions); err != nil {
			return nil, refuse("chain", "t%d: %v", task.TaskID, err)
		}
		if task.from.isUnlisted {
			continue
		}
		signed := attemptInputsDigest(task.given.digest, task.index, task.item, task.from.digest)
		if sha(task.salt, signed[:]) != task.sealed {
			return nil, refuse("chain", "the worker signed other inputs for t%d", task.TaskID)
		}
		if task.from.hasItems && !task.from.gives(task.item) {
			return nil, refuse("chain", "the item of t%d is no output file of the tasks before it", task.TaskID)
		}
		inputs := task.given.inputs
		inputs.Gathered, inputs.Index, inputs.Item = task.from.gathered, task.index, task.item
		tasks[position].Inputs = &inputs
	}
	return tasks, nil
}
