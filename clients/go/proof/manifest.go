package proof

import (
	"bytes"
	"slices"
	"strings"
)

// Program is the part of a task that is text.
type Program struct {
	// Command has its placeholders.
	Command     []string
	Environment map[string]string
	// Secrets and SecretFiles are the names of the secrets in variables and in files.
	Secrets, SecretFiles []string
	// Outputs and OptionalOutputs are patterns of output files.
	Outputs, OptionalOutputs []string
	// Columns are the members of the item that become variables and replace placeholders.
	Columns []string
	// Placeholders says whether the item replaces {} and its variants.
	Placeholders bool

	digest digest
}

func (p *Program) hasSecret() bool {
	_, hasVariables := p.Environment["GREY_SECRET_ENV"]
	return hasVariables || len(p.Secrets) > 0 || len(p.SecretFiles) > 0
}

// Input is content that an attempt got.
type Input struct {
	Path string
	// Kind is archive, directory, executable, file, state or stdin. A state is the checkpoint of a resumed task.
	Kind string
	// Digest has hexadecimal digits. It is the SHA-256 of all kinds but a directory and a state.
	Digest string
}

// Inputs has everything that an attempt got.
type Inputs struct {
	// Files are the inputs of the submission, and Gathered the output files of other tasks. More than 8,192 of
	// those become a directory for each first name of their paths.
	Files, Gathered []Input
	// Mounts are directories of the worker, each as "NAME ro PATH" or "NAME rw PATH".
	Mounts []string
	// Network is none, internet or host.
	Network string
	// Index is the task's position in its array, and Item is nil outside of one.
	Index uint32
	Item  *Item
}

// Item is the item of a task of an array.
type Item struct {
	Text string
	// File is nil if the task got no file with its item.
	File *Input
}

func (r *reader) texts(value any) []string {
	var texts []string
	for _, element := range r.array(value) {
		texts = append(texts, r.text(element))
	}
	return texts
}

func list(texts []string) []byte {
	encoded := number(uint64(len(texts)))
	for _, text := range texts {
		encoded = append(encoded, field([]byte(text))...)
	}
	return encoded
}

func bit(flag bool) []byte {
	if flag {
		return number(1)
	}
	return number(0)
}

func (r *reader) program(value any) *Program {
	members := r.object(value, "command", "environment", "secrets", "secret_files", "outputs", "optional_outputs",
		"columns", "placeholders")
	program := &Program{
		Command:         r.texts(members["command"]),
		Environment:     map[string]string{},
		Secrets:         r.texts(members["secrets"]),
		SecretFiles:     r.texts(members["secret_files"]),
		Outputs:         r.texts(members["outputs"]),
		OptionalOutputs: r.texts(members["optional_outputs"]),
		Columns:         r.texts(members["columns"]),
		Placeholders:    r.flag(members["placeholders"]),
	}
	variables := r.array(members["environment"])
	environment := number(uint64(len(variables)))
	for _, variable := range variables {
		pair := r.texts(variable)
		if len(pair) != 2 {
			r.fail("a variable needs a name and a value")
			continue
		}
		program.Environment[pair[0]] = pair[1]
		environment = append(append(environment, field([]byte(pair[0]))...), field([]byte(pair[1]))...)
	}
	program.digest = domainHash("grey/program/v1", list(program.Command), environment, list(program.Secrets),
		list(program.SecretFiles), list(program.Outputs), list(program.OptionalOutputs), list(program.Columns),
		bit(program.Placeholders))
	return program
}

func (r *reader) input(value any) Input {
	members := r.object(value, "path", "kind", "digest")
	input := Input{Path: r.text(members["path"]), Kind: r.text(members["kind"])}
	input.Digest = r.digest(members["digest"]).String()
	if !slices.Contains([]string{"archive", "directory", "executable", "file", "state", "stdin"}, input.Kind) {
		r.fail("%.80q is not a kind of input", input.Kind)
	}
	return input
}

func (r *reader) item(value any) *Item {
	members := r.object(value, "text", "file?")
	item := &Item{Text: r.text(members["text"])}
	if file, isThere := members["file"]; isThere {
		input := r.input(file)
		item.File = &input
	}
	return item
}

// given is the part of the inputs that the tasks of an array share.
type given struct {
	inputs        Inputs
	digest        digest
	hasCheckpoint bool
}

func (r *reader) given(value any) *given {
	members := r.object(value, "files", "mounts", "network")
	inputs := Inputs{Mounts: r.texts(members["mounts"]), Network: r.text(members["network"])}
	for _, file := range r.array(members["files"]) {
		inputs.Files = append(inputs.Files, r.input(file))
	}
	files := inputsDigest(inputs.Files...)
	return &given{
		inputs:        inputs,
		digest:        domainHash("grey/given/v1", field(files[:]), list(inputs.Mounts), field([]byte(inputs.Network))),
		hasCheckpoint: slices.ContainsFunc(inputs.Files, func(file Input) bool { return file.Kind == "state" }),
	}
}

// sorted returns the inputs in the order of digests, and each one once.
func sorted(inputs []Input) []Input {
	inputs = slices.Clone(inputs)
	slices.SortFunc(inputs, compareInputs)
	return slices.Compact(inputs)
}

func compareInputs(left, right Input) int {
	if order := strings.Compare(left.Path, right.Path); order != 0 {
		return order
	}
	return strings.Compare(left.Kind+" "+left.Digest, right.Kind+" "+right.Digest)
}

func inputsDigest(inputs ...Input) digest {
	inputs = sorted(inputs)
	parts := [][]byte{number(uint64(len(inputs)))}
	for _, input := range inputs {
		content := (&reader{}).digest(input.Digest)
		parts = append(parts, field([]byte(input.Path)), field([]byte(input.Kind)), field(content[:]))
	}
	return domainHash("grey/inputs/v1", parts...)
}

func attemptInputsDigest(given digest, index uint32, item *Item, gathered digest) digest {
	encoded := bit(item != nil)
	if item != nil {
		file := inputsDigest()
		if item.File != nil {
			file = inputsDigest(*item.File)
		}
		encoded = bytes.Join([][]byte{encoded, field([]byte(item.Text)), field(file[:])}, nil)
	}
	return domainHash("grey/attempt-inputs/v1", field(given[:]), number(uint64(index)), encoded, field(gathered[:]))
}

// manifest has the digests of the program and the inputs, each under its secret salt.
type manifest struct{ program, inputs digest }

// leafSalt ties the manifest to the signed leaf.
func (m *manifest) leafSalt() []byte {
	salt := sha([]byte("grey/leaf/v3"), m.program[:], m.inputs[:])
	return salt[:16]
}
