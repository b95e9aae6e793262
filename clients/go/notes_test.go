package grey

import (
	"encoding/json"
	"testing"
)

func TestKindOfNoteCountsAndNotTheMessage(t *testing.T) {
	for kind, expected := range map[string]bool{"remark": false, "files_left_out": true, "later": true} {
		var result TaskResult
		err := json.Unmarshal([]byte(`{"message": "left out: a", "notes": [{"kind": "`+kind+`"}]}`), &result)
		if err != nil || result.IsIncomplete() != expected {
			t.Errorf("%s: %v, %v", kind, result.IsIncomplete(), err)
		}
	}
}
