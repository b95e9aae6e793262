package proof

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// published has proofs of real clusters, which every later version must accept.
const published = "../../../crates/formats/grey-proof/tests/published"

func read(t *testing.T, name string) (*Root, []byte) {
	t.Helper()
	return readFiles(t, filepath.Join(published, name, "root.json"), filepath.Join(published, name, "proof.json"))
}

func readFiles(t *testing.T, rootPath, proofPath string) (*Root, []byte) {
	t.Helper()
	file, err := os.ReadFile(rootPath)
	if err != nil {
		t.Fatal(err)
	}
	root, err := ParseRoot(file)
	if err != nil {
		t.Fatal(err)
	}
	proof, err := os.ReadFile(proofPath)
	if err != nil {
		t.Fatal(err)
	}
	return root, proof
}

func checkOf(err error) string {
	var refusal *Refusal
	if errors.As(err, &refusal) {
		return refusal.Check
	}
	return fmt.Sprint(err)
}

func TestVerifyAcceptsPublishedProofsUpToTheirQuorum(t *testing.T) {
	for _, each := range []struct {
		name             string
		version, signers int
	}{{"one", 1, 1}, {"three", 1, 3}, {"version-2", 2, 1}} {
		root, proof := read(t, each.name)
		execution, err := Verify(proof, root, each.signers)
		if err != nil {
			t.Fatalf("%s: %v", each.name, err)
		}
		if execution.Version != each.version || len(execution.Signers) != each.signers || execution.TaskID == 0 {
			t.Errorf("%s: %+v", each.name, execution)
		}
		if _, err = Verify(proof, root, each.signers+1); checkOf(err) != "quorum" {
			t.Errorf("%s: a higher quorum gives %v", each.name, err)
		}
	}
}

func TestVerifyRefusesProofOfAnotherCluster(t *testing.T) {
	root, _ := read(t, "one")
	_, proof := read(t, "three")
	if _, err := Verify(proof, root, 1); checkOf(err) != "cluster" {
		t.Error(err)
	}
}

func TestVerifyRefusesEveryAlteration(t *testing.T) {
	const release = "../../../tests/compat/b14e5f33"
	for name, rootPath := range map[string]string{
		published + "/one/proof.json":       published + "/one/root.json",
		published + "/three/proof.json":     published + "/three/root.json",
		published + "/version-2/proof.json": published + "/version-2/root.json",
		// Version 2 with an issuer, and with output files.
		release + "/cluster.proof.json":  release + "/cluster.root.json",
		release + "/local.t2.proof.json": release + "/local.root.json",
	} {
		root, proof := readFiles(t, rootPath, name)
		if _, err := Verify(proof, root, 1); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		decoder := json.NewDecoder(strings.NewReader(string(proof)))
		decoder.UseNumber()
		var document any
		if err := decoder.Decode(&document); err != nil {
			t.Fatal(err)
		}
		checks, altered := map[string]int{}, 0
		alter(document, func(change string, isHarmless bool) {
			altered++
			file, err := json.Marshal(document)
			if err != nil {
				t.Fatal(err)
			}
			_, err = Verify(file, root, 1)
			if (err == nil) != isHarmless {
				t.Errorf("%s: %s: %v", name, change, err)
			}
			if err != nil {
				checks[checkOf(err)]++
			}
		})
		if altered < 200 || len(checks) < 7 {
			t.Errorf("%s: only %d alterations, refused by %v", name, altered, checks)
		}
	}
}

// alter changes each value of a document in turn, calls test, and restores it.
func alter(document any, test func(change string, isHarmless bool)) {
	alterValue(document, "", func(value any) {}, test)
}

func alterValue(value any, place string, set func(any), test func(string, bool)) {
	try := func(change string, to any) {
		set(to)
		test(place+" "+change, false)
		set(value)
	}
	if place != "" && value != nil {
		try("becomes null", nil)
	}
	switch value := value.(type) {
	case nil:
		try("becomes 0", 0)
	case bool:
		try("is inverted", !value)
	case json.Number:
		number, _ := value.Int64()
		try("is incremented", number+1)
		try("becomes text", value.String())
	case string:
		try("gets one more character", value+"a")
		if value == "" {
			return
		}
		middle, other := len(value)/2, "1"
		if value[middle:middle+1] == "1" {
			other = "2"
		}
		try("has another character", value[:middle]+other+value[middle+1:])
	case []any:
		if place != "" {
			try("gets null", append(value[:len(value):len(value)], nil))
		}
		for number, element := range value {
			rest := append(value[:number:number], value[number+1:]...)
			try(fmt.Sprintf("loses element %d", number), rest)
			set(append(value[:len(value):len(value)], element))
			// A certificate of an issuer that is there twice changes nothing.
			test(fmt.Sprintf("%s repeats element %d", place, number), place == "/issuers")
			set(value)
			alterValue(element, fmt.Sprintf("%s/%d", place, number), func(to any) { value[number] = to }, test)
		}
	case map[string]any:
		value["extra"] = 0
		test(place+" gets an unknown member", false)
		delete(value, "extra")
		for name, member := range value {
			delete(value, name)
			test(place+" loses "+name, false)
			value[name] = member
			alterValue(member, place+"/"+name, func(to any) { value[name] = to }, test)
		}
	}
}

func TestExecutionVerifiesStdoutFilesAndExecKey(t *testing.T) {
	empty := "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
	key, salt := []byte(strings.Repeat("k", 32)), []byte("salt")
	execution := Execution{
		Version: 1, Stdout: Content{Digest: empty}, execKey: digest(key),
		Files: []File{{Path: "a", Content: Content{SizeBytes: 1, Digest: empty}}},
	}
	if err := execution.VerifyStdout(strings.NewReader("")); err != nil {
		t.Error(err)
	}
	if err := execution.VerifyStdout(strings.NewReader("a")); checkOf(err) != "stdout" {
		t.Error(err)
	}
	if err := execution.VerifyFile("a", strings.NewReader("")); checkOf(err) != "files" {
		t.Error(err)
	}
	if err := execution.VerifyFile("b", strings.NewReader("")); checkOf(err) != "files" {
		t.Error(err)
	}
	if err := execution.VerifyExecKey(key, nil); err != nil {
		t.Error(err)
	}
	if err := execution.VerifyExecKey(key, salt); checkOf(err) != "execution" {
		t.Error(err)
	}
	sealed := Execution{Version: 2, execKey: sha(salt, key)}
	if err := sealed.VerifyExecKey(key, salt); err != nil {
		t.Error(err)
	}
	if err := sealed.VerifyExecKey(key, nil); checkOf(err) != "execution" {
		t.Error(err)
	}
}

func TestVerifyExecKeyRefusesKeyOfAnotherLength(t *testing.T) {
	key, salt := []byte(strings.Repeat("k", 32)), []byte(strings.Repeat("s", 16))
	sealed := Execution{Version: 2, execKey: sha(salt, key)}
	if err := sealed.VerifyExecKey(nil, append(salt, key...)); checkOf(err) != "execution" {
		t.Error(err)
	}
}

func TestParseRootRefusesInvalidFiles(t *testing.T) {
	file, err := os.ReadFile(filepath.Join(published, "one", "root.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, change := range [][2]string{
		{`{`, `[`}, {`"class"`, `"klass"`}, {`"local"`, `"other"`}, {`"production"`, `"other"`},
		{`"checkpoint_signatures":1`, `"checkpoint_signatures":0`}, {`"public_key":"`, `"public_key":"0`},
		{`root:v1`, `root:v2`},
	} {
		changed := strings.Replace(string(file), change[0], change[1], 1)
		if changed == string(file) {
			changed = strings.Replace(strings.ReplaceAll(string(file), " ", ""), change[0], change[1], 1)
		}
		if _, err := ParseRoot([]byte(changed)); (err == nil) == strings.Contains(changed, change[1]) {
			t.Errorf("%q: %v", change, err)
		}
	}
}
