package proof

import (
	"bytes"
	"strings"
	"testing"
)

func TestDirectoryRefusesInvalidAndMisplacedPaths(t *testing.T) {
	for paths, isValid := range map[string]bool{
		"a/b a/c/d a.b": true, "a.b a/b": false, "a a": false, "a a/b": false, "a/b a": false, "a/b b a/c": false,
		"/a": false, "a//b": false, "../a": false, "a\x00": false, strings.Repeat("a", maxPathBytes+1): false,
	} {
		var tree directory
		for _, path := range strings.Fields(paths) {
			tree.add(entry{File: File{Path: path}})
		}
		if _, err := tree.finish(); (err == nil) != isValid {
			t.Errorf("%.80q: %v", paths, err)
		}
	}
}

func TestVerifyBundleReturnsManyGatheredFilesAsOneDirectory(t *testing.T) {
	for _, name := range []string{"large.bundle", "gathered.bundle"} {
		tasks := must(VerifyBundle(bytes.NewReader(recorded(name)), recordedRoot(), 1))
		gathered := tasks[len(tasks)-1].Inputs.Gathered
		if len(gathered) != 1 || gathered[0].Path != "in" || gathered[0].Kind != "directory" {
			t.Errorf("%s: %+v", name, gathered)
		}
	}
}

func TestLossyReplacesEachMaximalInvalidPart(t *testing.T) {
	found := lossy("ä\xff\xfeb\xf0\x9f\x92c\xed\xa0\x80\xe2\x82")
	if found != strings.ReplaceAll("ä??b?c????", "?", "\uFFFD") {
		t.Errorf("%+q", found)
	}
}
