package proof

import (
	"fmt"
	"strings"
	"testing"
)

const header = `{"type":"urn:grey:provenance:v1","job_id":1}` + "\n"

func TestCheckBundleCountsEverythingThatItKeeps(t *testing.T) {
	many := func(format string) string {
		lines := make([]string, 3000)
		for number := range lines {
			lines[number] = fmt.Sprintf(format, number)
		}
		return header + strings.Join(lines, "\n")
	}
	runs := must(parse([]byte("[[6,3]" + strings.Repeat(",[6,3]", 20) + "]")))
	longPath := edit{Op: "set", Line: `{"sources"`, Nth: -1, Member: "/sources", Value: []any{
		object{"path": strings.Repeat("a", 10_000), "tasks": runs},
	}}
	for name, text := range map[string]string{
		"tasks": many(`{"task":{"id":%d,"name":""}}`),
		"given": many(`{"given":{"files":[],"mounts":["%d"],"network":"none"}}`),
		"entries": many(`{"directory":{"digest":"` + strings.Repeat("1", 64) +
			`","offset":%d,"entries":[{"path":"a","kind":"directory"}]}}`),
		"certificates": many(`{"certificate":{"payload":"%04d","payloadType":"` + certificateType +
			`","signatures":[{"keyid":"","sig":""}]}}`),
		"gathered files": string(sharedCase{Files: []string{"pipeline.bundle"}, Edits: []edit{longPath}}.text(t)),
	} {
		_, _, err := CheckBundle(strings.NewReader(text), recordedRoot(), Requirements{MaxMemoryBytes: 256 << 10})
		if !strings.Contains(fmt.Sprint(err), "bytes of memory") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestVerifyBundleRefusesLinesThatWouldMultiplyInMemory(t *testing.T) {
	for reason, line := range map[string]string{
		"bytes of memory":             `{"sources":[` + strings.Repeat(`{"":0},`, 500_000) + `0]}`,
		"a certificate has more than": `{"certificate":"` + strings.Repeat("A", maxCertificateBytes) + `"}`,
	} {
		_, err := VerifyBundle(strings.NewReader(header+line), recordedRoot(), 1)
		if !strings.Contains(fmt.Sprint(err), reason) {
			t.Errorf("%s: %v", reason, err)
		}
	}
}
