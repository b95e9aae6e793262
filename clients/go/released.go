package grey

// This file finds the facts in the sentences of servers up to version 0.4.0, which send no typed ones. No other file
// searches Grey's own messages.

import (
	"encoding/json"
	"slices"
	"strings"
)

// The words with which a note begins in the message of a result.
var noteWords = []struct {
	kind  NoteKind
	words string
}{
	{NoteFilesLeftOut, "left out: "},
	{NoteFilesLeftOut, "its output files are lost: "},
	{NoteFilesRemoved, "the task has removed files that stay in your project: "},
	{NoteProcessesKilled, "background processes were killed when the task exited"},
	{NoteNewFilesDropped, "new files were dropped: "},
	{NoteCachesSkipped, "caches and environments stay behind unless you name them: "},
	{NoteLeaseExpired, "the worker's lease expired"},
	{NoteReturned, "its worker returned it: "},
	{NoteCheckpointDropped, "its last checkpoint was dropped"},
}

const unknownFieldWords = " cannot be read: unknown field `"

// The words of each reason in the detail of a refusal.
var reasonWords = []struct {
	reason Reason
	code   Code
	words  string
}{
	{ReasonUnknownField, CodeInvalidRequest, unknownFieldWords},
	{ReasonBlobNotSent, CodeInvalidRequest, " was not sent"},
	{ReasonDigestMismatch, CodeInvalidRequest, " were announced"},
	{ReasonDigestMismatch, CodeInvalidRequest, "the parts in the bucket do not have the digest "},
	{ReasonContentDeleted, CodeNotRetained, " is deleted"},
	{ReasonUnknownEndpoint, CodeNotFound, "there is no such endpoint"},
	{ReasonUnknownParameter, CodeInvalidRequest, "` is not a parameter of "},
	{ReasonUnknownIsolation, CodeInvalidRequest, "` is none of none, process-group, pid-namespace"},
}

// UnmarshalJSON reads a result, and adds the notes that an older server has not sent.
func (r *TaskResult) UnmarshalJSON(data []byte) error {
	type plain TaskResult
	err := json.Unmarshal(data, (*plain)(r))
	if len(r.Notes) == 0 && r.Message != "" {
		r.Notes = notesIn(r.Message)
	}
	return err
}

// notesIn finds the notes of a message. Each text reaches up to the next one.
func notesIn(message string) []ResultNote {
	var notes []ResultNote
	for _, known := range noteWords {
		if start := strings.Index(message, known.words); start >= 0 {
			notes = append(notes, ResultNote{Kind: known.kind, Text: message[start:]})
		}
	}
	if len(notes) == 0 {
		return []ResultNote{{Kind: NoteRemark, Text: message}}
	}
	slices.SortFunc(notes, func(left, right ResultNote) int { return len(right.Text) - len(left.Text) })
	for number := range notes {
		text := notes[number].Text
		if number+1 < len(notes) {
			text = strings.TrimSuffix(text, notes[number+1].Text)
		}
		notes[number].Text = strings.TrimRight(text, ";: ")
	}
	return notes
}

// complete adds the fields that the server has only put into words.
func (r *Refusal) complete() {
	for _, known := range reasonWords {
		if r.Reason == "" && r.Code == known.code && strings.Contains(r.Detail, known.words) {
			r.Reason = known.reason
		}
	}
	if _, rest, found := strings.Cut(r.Detail, unknownFieldWords); found && r.Field == "" {
		r.Field, _, _ = strings.Cut(rest, "`")
	}
	if _, rest, found := strings.Cut(r.Detail, "key was used for job "); found && r.Job == "" {
		r.Job, _, _ = strings.Cut(rest, " ")
	}
}
