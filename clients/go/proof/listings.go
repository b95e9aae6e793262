package proof

import "strings"

// listing is a line with entries of a directory, or several such lines together.
type listing struct {
	digest  digest
	offset  uint64
	entries []entry
}

func (r *reader) listing(value any) *listing {
	members := r.object(value, "digest", "offset", "entries")
	found := &listing{digest: r.digest(members["digest"]), offset: r.integer(members["offset"])}
	for _, element := range r.array(members["entries"]) {
		if r.err == nil {
			found.entries = append(found.entries, r.entry(element))
		}
	}
	return found
}

func (r *reader) entry(value any) entry {
	members := r.object(value, "path", "kind")
	found := entry{File: File{Path: r.text(members["path"])}}
	switch kind, isObject := members["kind"].(object); {
	case !isObject:
		r.constant(members["kind"], "directory")
		found.kind = directoryEntry
	case kind["link"] != nil:
		found.kind, found.target = linkEntry, r.text(r.object(kind, "link")["link"])
	default:
		file := r.object(r.object(kind, "file")["file"], "executable", "size_bytes", "digest")
		found.Executable = r.flag(file["executable"])
		found.Content = Content{SizeBytes: r.integer(file["size_bytes"]), Digest: r.digest(file["digest"]).String()}
	}
	return found
}

// isAttachment says whether the line is an unsigned text, which only a comparison with a task file uses.
func (l *listing) isAttachment() bool {
	return l.digest == digest{} && l.offset == 0 && len(l.entries) == 1 && l.entries[0].kind == linkEntry
}

// listings are the directories of a bundle.
type listings struct {
	// complete has the files of the directories whose entries have their digest.
	complete map[string][]File
	// open is the directory that further lines may continue.
	open *listing
}

func (l *listings) add(part *listing, memory *budget) error {
	if part.isAttachment() {
		return nil
	}
	if l.open != nil && l.open.digest == part.digest && uint64(len(l.open.entries)) == part.offset {
		l.open.entries = append(l.open.entries, part.entries...)
	} else {
		if err := l.close(); err != nil {
			return err
		}
		if _, isComplete := l.complete[part.digest.String()]; isComplete {
			return nil
		}
		l.open = part
	}
	memory.kept += objectBytes
	for _, added := range part.entries {
		memory.keepFiles(added.File)
		memory.kept += int64(elementBytes + len(added.target))
	}
	return nil
}

func (l *listings) close() error {
	closed := l.open
	if l.open = nil; closed == nil {
		return nil
	}
	var tree directory
	var files []File
	isLossy := false
	for _, listed := range closed.entries {
		tree.add(listed)
		if listed.kind == fileEntry {
			files = append(files, listed.File)
		}
		// A name that is not UTF-8 has lost its bytes.
		isLossy = isLossy || strings.Contains(listed.Path+listed.target, "\uFFFD")
	}
	if digest, err := tree.finish(); err == nil && closed.offset == 0 && digest == closed.digest.String() {
		l.complete[digest] = files
	} else if !isLossy {
		return refuse("bundle", "the entries of the directory %v have another digest", closed.digest)
	}
	return nil
}
