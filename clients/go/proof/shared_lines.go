package proof

import "maps"

const (
	// A proof has a decoded copy of each certificate that it names, so these limits bound its memory.
	maxCertificateBytes  = 64 << 10
	maxNamedCertificates = 64
)

// sharedLines has the latest of the lines that tasks share.
type sharedLines struct {
	reader
	memory             *budget
	certificates       map[digest]any
	checkpoint, report object
	program            *Program
	given              *given
	sources            *sources
	// fresh has the lines since the last task, each by its kind or the digest of its certificate.
	fresh map[string]bool
	// verdicts has those since the last task.
	verdicts []any
	// unused counts the lines that the next task has not used.
	unused int
}

// read takes the content of a line, whose text it needs for the budget.
func (s *sharedLines) read(kind string, content any, text []byte) {
	name := kind
	switch kind {
	case "certificate":
		if len(text) > maxCertificateBytes {
			s.fail("a certificate has more than %d bytes", maxCertificateBytes)
		}
		id := sha(s.envelope(content).payload)
		if s.certificates[id] == nil {
			s.memory.kept += parsedBytes(text)
		}
		s.certificates[id], name = content, id.String()
	case "checkpoint":
		s.checkpoint, s.memory.checkpoint = s.object(content, "note", "servers"), parsedBytes(text)
	case "report":
		s.report = s.object(content, "header", "signature", "certificate", "issuers", "entry", "position", "path")
		s.memory.report = parsedBytes(text)
	case "program":
		s.program = s.reader.program(content)
		s.memory.keep(text)
	case "given":
		s.given = s.reader.given(content)
		s.memory.keep(text)
	case "sources":
		s.sources = s.reader.sources(content)
		s.memory.keep(text)
	default:
		s.fail("%.80q is not a kind of line", kind)
	}
	s.fresh[name] = true
	s.unused++
}

func (s *sharedLines) use(name string) {
	if s.fresh[name] {
		delete(s.fresh, name)
		s.unused--
	}
}

func (s *sharedLines) certificate(value any) any {
	id := s.digest(value)
	certificate, isThere := s.certificates[id]
	if !isThere {
		s.fail("no earlier line has the certificate %v", id)
	}
	s.use(id.String())
	return certificate
}

func (s *sharedLines) certificateList(value any) []any {
	ids, certificates := s.array(value), []any{}
	if len(ids) > maxNamedCertificates {
		s.fail("it needs more than %d certificates", maxNamedCertificates)
		return nil
	}
	for _, id := range ids {
		certificates = append(certificates, s.certificate(id))
	}
	return certificates
}

// proof joins an attempt with the latest report and checkpoint. A statement of version 3 becomes one of version 2 and
// its manifest.
func (s *sharedLines) proof(attempt any) (proof object, sealed *manifest) {
	versions := s.object(attempt, "v1?", "v2?", "v3?")
	if len(versions) != 1 || s.report == nil || s.checkpoint == nil {
		s.fail("an attempt needs one version, and earlier lines with its report and checkpoint")
		return nil, nil
	}
	s.use("report")
	s.use("checkpoint")
	for version, content := range versions {
		proof = maps.Clone(s.object(content, "statement", "result", "leaf"))
		if version == "v3" {
			statement := s.object(proof["statement"], "_type", "predicate", "predicateType", "subject")
			s.constant(statement["predicateType"], "urn:grey:predicate:execution:v3")
			predicate := s.object(statement["predicate"], "attempt", "context", "manifest")
			members := s.object(predicate["manifest"], "program", "inputs")
			sealed = &manifest{s.digest(members["program"]), s.digest(members["inputs"])}
			delete(predicate, "manifest")
			version, statement["predicateType"] = "v2", "urn:grey:predicate:execution:v2"
		}
		proof["type"] = "urn:grey:proof:" + version
	}
	proof["report"], proof["signature"] = s.report["header"], s.report["signature"]
	proof["certificate"], proof["issuers"] = s.certificate(s.report["certificate"]), s.certificateList(s.report["issuers"])
	proof["log"] = object{"entry": s.report["entry"], "position": s.report["position"], "path": s.report["path"],
		"checkpoint": s.checkpoint["note"], "servers": s.certificateList(s.checkpoint["servers"])}
	proof["verdicts"] = s.verdicts
	s.unused -= len(s.verdicts)
	return proof, sealed
}
