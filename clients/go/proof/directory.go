package proof

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"
)

const (
	// maxFiles is the most files of a directory, the most that a task gets, and the most items of an array.
	maxFiles     = 1_000_000
	maxEntries   = 2 * maxFiles
	maxPathBytes = 4095
)

// The kinds of entries, in the order of their fields in a Directory message.
const (
	fileEntry = iota
	directoryEntry
	linkEntry
)

// entry is a file, a directory or a symlink, with its path from the top.
type entry struct {
	File
	kind   byte
	target string
}

// walkOrder compares paths name by name, so that each directory comes just before its content.
func walkOrder(left, right string) int {
	for at := 0; at < min(len(left), len(right)); at++ {
		switch {
		case left[at] == right[at]:
		case left[at] == '/':
			return -1
		case right[at] == '/':
			return 1
		default:
			return cmp.Compare(left[at], right[at])
		}
	}
	return cmp.Compare(len(left), len(right))
}

// message is a Directory message of the Remote Execution API that can still get entries.
type message struct {
	name, lastName string
	// fields are the encoded entries of each kind.
	fields [3][]byte
}

func appendBytesField(to []byte, number byte, value []byte) []byte {
	return append(binary.AppendUvarint(append(to, number<<3|2), uint64(len(value))), value...)
}

func (m *message) add(name string, added entry) {
	value := []byte(added.target)
	if added.kind != linkEntry {
		value = appendBytesField(nil, 1, []byte(added.Digest))
		// Protocol Buffers leave out a zero.
		if added.SizeBytes > 0 {
			value = binary.AppendUvarint(append(value, 2<<3), added.SizeBytes)
		}
	}
	node := appendBytesField(appendBytesField(nil, 1, []byte(name)), 2, value)
	if added.Executable {
		node = append(node, 4<<3, 1)
	}
	m.fields[added.kind] = appendBytesField(m.fields[added.kind], added.kind+1, node)
}

func (m *message) content() Content {
	size := len(m.fields[fileEntry]) + len(m.fields[directoryEntry]) + len(m.fields[linkEntry])
	return Content{SizeBytes: uint64(size), Digest: sha(m.fields[:]...).String()}
}

// directory computes a digest from entries in [walkOrder], and adds the directories above them. It keeps the first error.
type directory struct {
	top            message
	below          []message
	entries, files int
	err            error
}

func (d *directory) innermost() *message {
	if len(d.below) == 0 {
		return &d.top
	}
	return &d.below[len(d.below)-1]
}

func (d *directory) closeBelow(depth int) {
	for len(d.below) > depth {
		closed := *d.innermost()
		d.below = d.below[:len(d.below)-1]
		d.innermost().add(closed.name, entry{File: File{Content: closed.content()}, kind: directoryEntry})
	}
}

func (d *directory) add(added entry) {
	if d.err != nil {
		return
	}
	if max(len(added.Path), len(added.target)) > maxPathBytes || strings.ContainsRune(added.Path+added.target, 0) ||
		added.kind == linkEntry && added.target == "" {
		d.err = fmt.Errorf("the entry %.80q has an invalid path or target", added.Path)
		return
	}
	names := strings.Split(added.Path, "/")
	for depth, name := range names {
		isAbove := depth < len(names)-1
		if isAbove && depth < len(d.below) && d.below[depth].name == name {
			continue
		}
		d.closeBelow(depth)
		parent := d.innermost()
		if name == "." || name == ".." || name <= parent.lastName {
			d.err = fmt.Errorf("the entry %.80q is invalid, repeated or out of order", added.Path)
			return
		}
		parent.lastName = name
		d.entries++
		if isAbove || added.kind == directoryEntry {
			d.below = append(d.below, message{name: name})
		} else {
			parent.add(name, added)
			d.files++
		}
	}
	if d.files > maxFiles || d.entries > maxEntries {
		d.err = fmt.Errorf("a directory has more than %d files or %d entries", maxFiles, maxEntries)
	}
}

// finish returns the digest in hexadecimal digits.
func (d *directory) finish() (string, error) {
	d.closeBelow(0)
	return d.top.content().Digest, d.err
}
