package proof

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"slices"
)

// VerifyStdout compares a stream with the signed length and digest of standard output.
func (e *Execution) VerifyStdout(stdout io.Reader) error {
	return compare("stdout", "standard output", e.Stdout, stdout)
}

// VerifyFile compares a file with the signed length and digest of the output file with this path.
func (e *Execution) VerifyFile(path string, content io.Reader) error {
	found := slices.IndexFunc(e.Files, func(file File) bool { return file.Path == path })
	if found < 0 {
		return refuse("files", "the result has no file %.80q", path)
	}
	return compare("files", path, e.Files[found].Content, content)
}

func compare(check, name string, signed Content, given io.Reader) error {
	hash := sha256.New()
	size, err := io.Copy(hash, given)
	if err != nil {
		return err
	}
	if uint64(size) != signed.SizeBytes || hex.EncodeToString(hash.Sum(nil)) != signed.Digest {
		return refuse(check, "%.80s has other content than the signed one", name)
	}
	return nil
}

// VerifyExecKey compares the execution key, which covers the command, the environment and the inputs. It needs the
// secret salt of the attempt, except in version 1, which has none.
func (e *Execution) VerifyExecKey(key, salt []byte) error {
	// Else a longer salt could contain the key, or a part of it.
	if len(key) != len(e.execKey) {
		return refuse("execution", "the execution key has %d bytes instead of %d", len(key), len(e.execKey))
	}
	holds := sha(salt, key) == e.execKey
	if e.Version == 1 {
		holds = len(salt) == 0 && digest(key) == e.execKey
	}
	if !holds {
		return refuse("execution", "the statement is about another command, environment or input")
	}
	return nil
}
