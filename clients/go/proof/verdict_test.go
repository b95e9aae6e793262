package proof

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

func recordedRoot() *Root { return must(ParseRoot(recorded("root.json"))) }

func TestVerifyKeepsFlagsApartFromTheExecutor(t *testing.T) {
	execution := must(Verify(recorded("entered.json"), recordedRoot(), 1))
	if execution.Executor != "process" || !slices.Equal(execution.Flags, []string{"entered"}) {
		t.Errorf("%+v", execution)
	}
}

func TestStrictCheckNamesWhatItHasNotCompared(t *testing.T) {
	_, ofProof, err := Check(recorded("plain.json"), recordedRoot(), Requirements{Strict: true})
	if err != nil || !slices.Equal(kinds(ofProof.NotChecked), []string{"results", "task-file"}) {
		t.Errorf("%+v, %v", ofProof, err)
	}
	root := must(ParseRoot(recorded("study/root.json")))
	_, ofStudy, err := CheckBundle(bytes.NewReader(recorded("study/study.bundle")), root, Requirements{Strict: true})
	if err != nil || !slices.Equal(kinds(ofStudy.NotChecked), []string{"packages", "results", "task-file"}) {
		t.Errorf("%+v, %v", ofStudy, err)
	}
}

func TestFlagWithTheUserIsNoGap(t *testing.T) {
	found := &findings{}
	execution := &Execution{Outcome: "exited", ExitCode: new(uint32), Flags: []string{"not-entered", "user=ada:1500"}}
	found.execution(7, execution)
	if gaps := must(found.verdict(false)).Gaps; len(gaps) != 0 || execution.User() != "ada:1500" {
		t.Errorf("%+v, %q", gaps, execution.User())
	}
}

func TestFlagOfLaterVersionIsOneGapForAllTasks(t *testing.T) {
	found := &findings{}
	for task := uint64(7); task < 10; task++ {
		found.execution(task, &Execution{Outcome: "exited", ExitCode: new(uint32), Flags: []string{"not-entered", "later"}})
	}
	gaps := must(found.verdict(false)).Gaps
	if len(gaps) != 1 || gaps[0].Kind != "unknown" || !strings.HasPrefix(gaps[0].Text, "Task t7 and 2 more had") {
		t.Error(gaps)
	}
}

func TestTierOfLaboratoryMeetsOnlyTheLowestRequirement(t *testing.T) {
	for own, met := range map[string]int{"software": 1, "lab-hardware": 1, "hardware-degraded": 3, "hardware": 4} {
		for rank, tier := range tiers {
			if err := (Requirements{Tier: tier}).check(1, &Execution{Tier: own}); (err == nil) != (rank < met) {
				t.Errorf("%s for %s: %v", own, tier, err)
			}
		}
	}
}

func TestCheckRefusesInvalidRequirements(t *testing.T) {
	for _, required := range []Requirements{{Tier: "tpm"}, {Isolation: "Full"}, {MaxMemoryBytes: -1}} {
		_, _, ofProof := Check(recorded("plain.json"), recordedRoot(), required)
		_, _, ofBundle := CheckBundle(bytes.NewReader(recorded("pipeline.bundle")), recordedRoot(), required)
		if !strings.Contains(checkOf(ofProof), "; write ") || !strings.Contains(checkOf(ofBundle), "; write ") {
			t.Errorf("%+v: %v, %v", required, ofProof, ofBundle)
		}
	}
}
