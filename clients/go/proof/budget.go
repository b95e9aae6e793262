package proof

import (
	"bytes"
	"fmt"
	"io"
)

const (
	// Digests do not compress, so an honest bundle needs only a few times the size of its file.
	baseMemoryBytes = 256 << 20
	memoryPerByte   = 16
	maxMemoryBytes  = 4 << 30

	// Estimates of the memory for a value beside its text.
	elementBytes   = 48
	objectBytes    = 352
	taskBytes      = 192
	executionBytes = 768
)

// budget bounds the memory for a bundle. It grows with the bytes that are read through it.
type budget struct {
	file      io.Reader
	fileBytes int64
	// fixedBytes is the caller's limit, or 0.
	fixedBytes int64
	// kept is the memory that stays in use. The next checkpoint or report frees that of the latest one.
	kept, checkpoint, report int64
}

func (b *budget) Read(to []byte) (int, error) {
	count, err := b.file.Read(to)
	b.fileBytes += int64(count)
	return count, err
}

// check fails if there is no room for further bytes.
func (b *budget) check(further int64) error {
	limit := b.fixedBytes
	if limit == 0 {
		limit = min(baseMemoryBytes+memoryPerByte*b.fileBytes, maxMemoryBytes)
	}
	if b.kept+b.checkpoint+b.report+further > limit {
		return fmt.Errorf("it needs more than %d bytes of memory; Requirements.MaxMemoryBytes sets another limit", limit)
	}
	return nil
}

// keep counts the values of a line that stay as structs.
func (b *budget) keep(line []byte) {
	b.kept += int64(len(line)) + elementBytes*(1+occurrences(line, ','))
}

func (b *budget) keepFiles(files ...File) {
	for _, file := range files {
		b.kept += int64(elementBytes + len(file.Path) + len(file.Digest))
	}
}

func (b *budget) keepTask(task Task) {
	b.kept += int64(taskBytes + len(task.Name))
	if signed := task.Execution; signed != nil {
		b.kept += int64(executionBytes + 2*elementBytes*len(signed.Signers))
		b.keepFiles(signed.Files...)
		b.kept += int64(objectBytes * (len(signed.Reproductions) + len(signed.judgedOwners)))
	}
}

// parsedBytes estimates the memory for the result of [parse].
func parsedBytes(line []byte) int64 {
	elements := occurrences(line, ',') + occurrences(line, '[') + occurrences(line, ':')
	return int64(len(line)) + elementBytes*elements + objectBytes*occurrences(line, '{')
}

func occurrences(line []byte, letter byte) int64 { return int64(bytes.Count(line, []byte{letter})) }
