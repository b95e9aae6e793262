package proof

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"testing"
)

// readBundle returns a pipeline's bundle: `split`, an array `count` over its 2 files, and `sum`.
func readBundle(t *testing.T) (*Root, []byte) {
	t.Helper()
	return readFiles(t, published+"/bundle/root.json", published+"/bundle/job.bundle")
}

func TestVerifyBundleFollowsPublishedPipeline(t *testing.T) {
	root, bundle := readBundle(t)
	tasks, err := VerifyBundle(bytes.NewReader(bundle), root, 1)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, task := range tasks {
		names = append(names, task.Name)
		if task.Execution.Version != 3 || task.Program == nil || task.Inputs == nil {
			t.Fatalf("%+v", task)
		}
	}
	if !slices.Equal(names, []string{"split", "count", "count", "sum"}) {
		t.Fatal(names)
	}
	split, count, sum := tasks[0], tasks[2], tasks[3]
	if count.Inputs.Index != 1 || count.Inputs.Item.File.Digest != split.Execution.Files[1].Digest {
		t.Errorf("%+v", count.Inputs)
	}
	if len(sum.Inputs.Gathered) != 2 || sum.Inputs.Gathered[1].Digest != count.Execution.Files[0].Digest {
		t.Errorf("%+v", sum.Inputs)
	}
	if _, err = VerifyBundle(bytes.NewReader(bundle), root, 2); checkOf(err) != "quorum" {
		t.Errorf("a higher quorum gives %v", err)
	}
	if _, err = VerifyBundle(bytes.NewReader(bundle[:len(bundle)-4]), root, 1); checkOf(err) != "format" {
		t.Errorf("a file that is cut short gives %v", err)
	}
}

// An alteration of a label, or one that withholds something, may pass. It must not change a verified fact.
func linesOfBundle(t *testing.T, bundle []byte) []string {
	t.Helper()
	unpacked, err := gzip.NewReader(bytes.NewReader(bundle))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(unpacked)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

func TestVerifyBundleRefusesEveryAlteredVerdict(t *testing.T) {
	root, bundle := readFiles(t, published+"/verdicts/owners/root.json", published+"/verdicts/owners/reproduced.bundle")
	lines := linesOfBundle(t, bundle)
	// A verdict travels as the only entry of a directory.
	position := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, `"path":"verdict"`) })
	var line map[string]map[string]any
	if err := json.Unmarshal([]byte(lines[position]), &line); err != nil {
		t.Fatal(err)
	}
	kind := line["directory"]["entries"].([]any)[0].(map[string]any)["kind"].(map[string]any)
	decoder := json.NewDecoder(strings.NewReader(kind["link"].(string)))
	decoder.UseNumber()
	var verdict any
	if err := decoder.Decode(&verdict); err != nil {
		t.Fatal(err)
	}
	holds := func() bool {
		link, _ := json.Marshal(verdict)
		kind["link"] = string(link)
		encoded, _ := json.Marshal(line)
		lines[position] = string(encoded)
		_, err := VerifyBundle(strings.NewReader(strings.Join(lines, "\n")), root, 1)
		return err == nil
	}
	if !holds() {
		t.Fatal("the unaltered bundle is refused")
	}
	altered := 0
	alter(verdict, func(change string, _ bool) {
		altered++
		if holds() {
			t.Error(change)
		}
	})
	if altered < 50 {
		t.Errorf("only %d alterations", altered)
	}
}

func TestVerifyBundleReturnsNoAlteredFact(t *testing.T) {
	root, bundle := readBundle(t)
	facts := func(lines []string) (map[string]bool, error) {
		tasks, err := VerifyBundle(strings.NewReader(strings.Join(lines, "\n")), root, 1)
		found := map[string]bool{}
		for _, task := range tasks {
			if task.Inputs != nil {
				task.Inputs.Files = sorted(task.Inputs.Files)
			}
			for _, fact := range []any{nil, task.Program, task.Inputs} {
				encoded, _ := json.Marshal([]any{task.Execution, fact})
				found[string(encoded)] = true
			}
		}
		return found, err
	}
	lines := linesOfBundle(t, bundle)
	original, err := facts(lines)
	if err != nil {
		t.Fatal(err)
	}
	checks := map[string]int{}
	for position, line := range lines {
		decoder := json.NewDecoder(strings.NewReader(line))
		decoder.UseNumber()
		var document any
		if err := decoder.Decode(&document); err != nil {
			t.Fatal(err)
		}
		alter(document, func(change string, _ bool) {
			altered := slices.Clone(lines)
			encoded, _ := json.Marshal(document)
			altered[position] = string(encoded)
			found, err := facts(altered)
			if err != nil {
				checks[checkOf(err)]++
			}
			for fact := range found {
				if !original[fact] && fact != "[null,null]" {
					t.Errorf("line %d: %s: %s", position+1, change, fact)
				}
			}
		})
	}
	if checks["manifest"] < 20 || checks["chain"] < 20 || checks["statement"] < 20 {
		t.Errorf("refused by %v", checks)
	}
}
