package proof

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// sharedCase is a case that `grey verify` runs, too. The README beside cases.json has its form.
type sharedCase struct {
	Name, Root, Refused string
	Files, Gaps, Doors  []string
	Edits               []edit
	Require             Requirements
	Failed              bool
}

type edit struct {
	Op, Line, Member string
	Nth              int
	Value            any
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func recorded(name string) []byte {
	return must(os.ReadFile(filepath.Join(published, "verdicts", name)))
}

func decode(t *testing.T, text []byte, to any) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(to); err != nil {
		t.Fatal(err)
	}
}

func (e edit) apply(t *testing.T, lines []string) []string {
	var matches []int
	for at, line := range lines {
		if strings.Contains(line, e.Line) {
			matches = append(matches, at)
		}
	}
	if e.Nth >= len(matches) || -e.Nth > len(matches) {
		t.Fatalf("only %d lines have %s", len(matches), e.Line)
	}
	at, value := matches[(e.Nth+len(matches))%len(matches)], string(must(json.Marshal(e.Value)))
	switch e.Op {
	case "delete":
		return slices.Delete(lines, at, at+1)
	case "repeat":
		return slices.Insert(lines, at, lines[at])
	case "insert":
		return slices.Insert(lines, at, value)
	case "append":
		return append(lines, value)
	case "truncate":
		return lines[:at]
	case "swap":
		next := matches[slices.Index(matches, at)+1]
		lines[at], lines[next] = lines[next], lines[at]
	case "replace":
		lines[at] = strings.ReplaceAll(lines[at], e.Line, e.Value.(string))
	default:
		lines[at] = e.changed(t, lines[at])
	}
	return lines
}

func (e edit) changed(t *testing.T, line string) string {
	var document any
	decode(t, []byte(line), &document)
	parent, names := document, strings.Split(e.Member, "/")
	for _, name := range names[1 : len(names)-1] {
		if elements, isArray := parent.([]any); isArray {
			parent = elements[must(strconv.Atoi(name))]
		} else {
			parent = parent.(map[string]any)[name]
		}
	}
	switch members, name := parent.(map[string]any), names[len(names)-1]; {
	case e.Op == "set":
		members[name] = e.Value
	case e.Op == "unset" && members[name] != nil:
		delete(members, name)
	default:
		t.Fatalf("cannot %s %s", e.Op, e.Member)
	}
	return string(must(json.Marshal(document)))
}

func (c sharedCase) text(t *testing.T) []byte {
	var lines []string
	for _, name := range c.Files {
		err := eachLine(bytes.NewReader(recorded(name)), func(line []byte) error {
			lines = append(lines, string(line))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, change := range c.Edits {
		lines = change.apply(t, lines)
	}
	return []byte(strings.Join(lines, "\n"))
}

func (c sharedCase) check(text []byte) (verdict *Verdict, err error) {
	if c.Root == "" {
		c.Root = "root.json"
	}
	root := must(ParseRoot(recorded(c.Root)))
	if strings.HasSuffix(c.Files[0], ".bundle") {
		_, verdict, err = CheckBundle(bytes.NewReader(text), root, c.Require)
	} else {
		_, verdict, err = Check(text, root, c.Require)
	}
	return verdict, err
}

func kinds(remarks []Remark) []string {
	var found []string
	for _, remark := range remarks {
		found = append(found, remark.Kind)
	}
	slices.Sort(found)
	return slices.Compact(found)
}

func (c sharedCase) run(t *testing.T) {
	text := c.text(t)
	if c.Failed {
		if _, err := c.check(text); checkOf(err) != "unsuccessful" {
			t.Errorf("the bundle of a failed job gives %v", err)
		}
		c.Require.AllowUnsuccessful = true
	}
	verdict, err := c.check(text)
	if c.Refused != "" {
		if refusal, isRefusal := err.(*Refusal); !isRefusal || !strings.Contains(refusal.Reason, c.Refused) {
			t.Errorf("%+v, %v; expected a refusal with %q", verdict, err, c.Refused)
		}
		return
	}
	if err != nil || !slices.Equal(kinds(verdict.Gaps), c.Gaps) || !slices.Equal(kinds(verdict.OpenDoors), c.Doors) {
		t.Fatalf("%+v, %v; expected the gaps %v and the doors %v", verdict, err, c.Gaps, c.Doors)
	}
	c.Require.Strict = true
	if _, err = c.check(text); len(c.Gaps) == 0 && err != nil || len(c.Gaps) > 0 && checkOf(err) != "strict" {
		t.Errorf("a strict check gives %v", err)
	}
}

func TestCheckGivesTheVerdictsOfTheSharedCases(t *testing.T) {
	var cases []sharedCase
	if decode(t, recorded("cases.json"), &cases); len(cases) <= 50 {
		t.Fatalf("only %d cases", len(cases))
	}
	for _, each := range cases {
		t.Run(each.Name, each.run)
	}
}
