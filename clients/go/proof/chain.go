package proof

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// maxListedInputs is the most output files of other tasks that an attempt gets one by one.
	maxListedInputs = 8192
	// maxSourceTasks bounds the time for one line of sources, whose runs may repeat.
	maxSourceTasks = 16_000_000
	// wholeResult is the path of the only file of a result whose files are too many to list.
	wholeResult = "."
	// directoryMark is the name of the empty file that stands for an empty directory in a result.
	directoryMark = ".grey-directory"
)

// run is a series of tasks whose files an attempt got in a directory. Without a directory, they gave it its item.
type run struct {
	directory    string
	first, count uint64
}

// sources are the runs that neighbouring tasks share.
type sources struct {
	runs     []run
	hasItems bool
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

// chain follows the files from each task to the next.
type chain struct {
	tasks    map[uint64]*bundledTask
	listings map[string][]File
	memory   *budget

	// The other fields belong to the last sources, because neighbouring tasks have the same.
	last            *sources
	gathered, items []Input
	digest          digest
}

// follow compares the sealed inputs of a task with the results of its sources, and then sets its Inputs.
func (c *chain) follow(task *bundledTask) error {
	if task.from != c.last {
		if err := c.resolve(task.from); err != nil {
			return err
		}
	}
	signed := attemptInputsDigest(task.given.digest, task.index, task.item, c.digest)
	if sha(task.salt, signed[:]) != task.sealed {
		return errors.New("its worker signed other inputs than the bundle names")
	}
	if task.from.hasItems && !c.gives(task.item) {
		return errors.New("its item is no output file of the tasks before it")
	}
	inputs := task.given.inputs
	inputs.Gathered, inputs.Index, inputs.Item = c.gathered, task.index, task.item
	task.Inputs = &inputs
	return nil
}

func (c *chain) gives(item *Item) bool {
	if item == nil || item.File == nil {
		return false
	}
	_, isFound := slices.BinarySearchFunc(c.items, *item.File, compareInputs)
	return isFound
}

// filesOf returns the output files of a source. Items need those of a directory one by one.
func (c *chain) filesOf(id uint64, asItems bool) ([]File, error) {
	task := c.tasks[id]
	if task == nil || !task.Execution.isSuccess() {
		return nil, fmt.Errorf("the bundle has no successful result of t%d", id)
	}
	files := task.Execution.Files
	if !asItems || len(files) != 1 || files[0].Path != wholeResult {
		return files, nil
	}
	files, isListed := c.listings[files[0].Digest]
	if !isListed {
		return nil, fmt.Errorf("the bundle lacks the files of t%d", id)
	}
	return files, nil
}

func (c *chain) resolve(from *sources) error {
	var found outputs
	var tasks uint64
	for _, run := range from.runs {
		if tasks += run.count; tasks > maxSourceTasks {
			return fmt.Errorf("its sources have more than %d tasks", maxSourceTasks)
		}
		for task := run.first; task < run.first+run.count; task++ {
			files, err := c.filesOf(task, run.directory == "")
			if err != nil {
				return err
			}
			if err := found.add(run.directory, files, c.memory); err != nil {
				return err
			}
		}
	}
	gathered, err := gatheredInputs(found.files)
	if err != nil {
		return err
	}
	c.last, c.gathered, c.items = from, sorted(append(gathered, found.directories...)), sorted(found.items)
	c.digest = inputsDigest(c.gathered...)
	// sorted leaves the room of repeated inputs in place.
	c.memory.kept += int64(cap(c.gathered)) * elementBytes
	for _, input := range c.gathered {
		c.memory.kept += int64(len(input.Path))
	}
	return nil
}

// outputs are the output files of sources, at the paths where an attempt gets them.
type outputs struct {
	files              []File
	directories, items []Input
	memoryBytes        int64
}

func (o *outputs) add(directory string, files []File, memory *budget) error {
	for _, file := range files {
		o.memoryBytes += int64(2*elementBytes + len(directory) + len(file.Path))
		if err := memory.check(o.memoryBytes); err != nil {
			return err
		}
		switch file.Path = lossy(file.Path); {
		case directory == "":
			if !strings.HasSuffix("/"+file.Path, "/"+directoryMark) {
				o.items = append(o.items, file.input())
			}
		case file.Path == wholeResult:
			o.directories = append(o.directories, Input{Path: directory, Kind: "directory", Digest: file.Digest})
		default:
			file.Path = directory + "/" + file.Path
			o.files = append(o.files, file)
		}
	}
	if len(o.files)+len(o.directories) > maxFiles || len(o.items) > maxFiles {
		return fmt.Errorf("its sources have more than %d files", maxFiles)
	}
	return nil
}

func (f File) input() Input {
	if f.Executable {
		return Input{Path: f.Path, Kind: "executable", Digest: f.Digest}
	}
	return Input{Path: f.Path, Kind: "file", Digest: f.Digest}
}

// lossy replaces each maximal part of an invalid UTF-8 sequence with U+FFFD, as workers do. [strings.ToValidUTF8] would
// join neighbouring ones.
func lossy(path string) string {
	if utf8.ValidString(path) {
		return path
	}
	var text strings.Builder
	for path != "" {
		letter, size := utf8.DecodeRuneInString(path)
		for size < len(path) && !utf8.FullRuneInString(path[:size+1]) {
			size++
		}
		text.WriteRune(letter)
		path = path[size:]
	}
	return text.String()
}

// gatheredInputs has an input for each file, or if these are too many, a directory for each first name of their paths.
func gatheredInputs(files []File) ([]Input, error) {
	slices.SortFunc(files, func(left, right File) int { return strings.Compare(left.Path, right.Path) })
	var inputs []Input
	if files = slices.Compact(files); len(files) <= maxListedInputs {
		for _, file := range files {
			inputs = append(inputs, file.input())
		}
		return inputs, nil
	}
	entries := make([]entry, len(files))
	for position, file := range files {
		entries[position] = entry{File: file}
		parent, isMark := strings.CutSuffix(file.Path, "/"+directoryMark)
		if isMark && !file.Executable && file.SizeBytes == 0 {
			entries[position] = entry{File: File{Path: parent}, kind: directoryEntry}
		}
	}
	slices.SortFunc(entries, func(left, right entry) int { return walkOrder(left.Path, right.Path) })
	for len(entries) > 0 {
		first, _, _ := strings.Cut(entries[0].Path, "/")
		var tree directory
		for ; len(entries) > 0 && strings.HasPrefix(entries[0].Path+"/", first+"/"); entries = entries[1:] {
			below := entries[0]
			if _, below.Path, _ = strings.Cut(below.Path, "/"); below.Path != "" {
				tree.add(below)
			}
		}
		digest, err := tree.finish()
		if err != nil {
			return nil, err
		}
		inputs = append(inputs, Input{Path: first, Kind: "directory", Digest: digest})
	}
	return inputs, nil
}
