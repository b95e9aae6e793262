package grey

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"testing"
)

type sentences struct {
	Results []struct {
		Message      string
		Notes        []ResultNote
		IsIncomplete bool `json:"is_incomplete"`
	}
	Refusals []Refusal
}

func releasedSentences(t *testing.T) (all sentences) {
	t.Helper()
	content, err := os.ReadFile("../../tests/compat/sentences.json")
	if err == nil {
		err = json.Unmarshal(content, &all)
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestResultOfReleasedServerGetsItsNotes(t *testing.T) {
	for _, expected := range releasedSentences(t).Results {
		sent, _ := json.Marshal(map[string]any{"result": map[string]string{"message": expected.Message}})
		var status TaskStatus
		if err := json.Unmarshal(sent, &status); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(status.Result.Notes, expected.Notes) || status.Result.IsIncomplete() != expected.IsIncomplete {
			t.Errorf("%q has the notes %v", expected.Message, status.Result.Notes)
		}
	}
}

func TestRefusalOfReleasedServerGetsItsFacts(t *testing.T) {
	for _, expected := range releasedSentences(t).Refusals {
		sent, _ := json.Marshal(map[string]any{"code": expected.Code, "detail": expected.Detail})
		_, client := serve(t, refusing(400, string(sent)))
		_, err := client.Task(context.Background(), "t1")
		expected.Status = 400
		if refusal := new(Refusal); !errors.As(err, &refusal) || *refusal != expected {
			t.Errorf("%q is read as %#v", expected.Detail, err)
		}
	}
}

func TestKindOfNoteCountsAndNotTheMessage(t *testing.T) {
	for kind, expected := range map[string]bool{"remark": false, "files_left_out": true, "later": true} {
		var result TaskResult
		err := json.Unmarshal([]byte(`{"message": "left out: a", "notes": [{"kind": "`+kind+`"}]}`), &result)
		if err != nil || result.IsIncomplete() != expected {
			t.Errorf("%s: %v, %v", kind, result.IsIncomplete(), err)
		}
	}
}
