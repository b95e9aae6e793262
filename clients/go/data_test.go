package grey

import (
	"archive/tar"
	"context"
	"io"
	"strings"
	"testing"
)

// exerciseData stores a file under a name, gives it to a task, reads it back, and deletes it.
func exerciseData(ctx context.Context, t *testing.T, client *Client) {
	t.Helper()
	stored, err := client.Upload(ctx, strings.NewReader("1,2\n"))
	if err != nil {
		t.Fatal(err)
	}
	data := DataRequest{Name: "rows", File: &Input{Path: "rows.csv", Content: *stored}}
	for _, isNew := range []bool{true, false} {
		added, err := client.AddData(ctx, data)
		if err != nil || added.IsNew != isNew || added.Latest.Version != 1 {
			t.Fatal(added, err)
		}
	}
	version, err := client.Data(ctx, "rows@1")
	if err != nil || version.Digest != stored.Digest {
		t.Fatal(version, err)
	}
	task := TaskRequest{Command: []string{"grep", "1,2", "rows.csv"}, Inputs: []Input{*version.File}}
	created, err := client.SubmitJob(ctx, JobRequest{Tasks: []TaskRequest{task}})
	if err != nil {
		t.Fatal(err)
	}
	if job, err := client.WaitJob(ctx, created.Job); err != nil || job.State != StateCompleted {
		t.Fatal(job, err)
	}
	files, err := client.DataFiles(ctx, "rows")
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	archive := tar.NewReader(files)
	if header, err := archive.Next(); err != nil || header.Name != "rows.csv" {
		t.Fatal(header, err)
	}
	if content, err := io.ReadAll(archive); err != nil || string(content) != "1,2\n" {
		t.Fatal(content, err)
	}
	if all, err := client.DataSets(ctx); err != nil || len(all.Versions) != 1 {
		t.Fatal(all, err)
	}
	if deleted, err := client.DeleteData(ctx, "rows"); err != nil || len(deleted.Versions) != 1 {
		t.Fatal(deleted, err)
	}
	if _, err := client.DataVersions(ctx, "rows"); !IsRefused(err, CodeNotFound) {
		t.Error(err)
	}
}
