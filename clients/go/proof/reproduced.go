package proof

import "slices"

const (
	maxVerdicts     = 256
	maxVerdictBytes = 32 << 10
)

// Reproduction is a re-execution in which another worker got the same result, by a verdict in the cluster's log.
type Reproduction struct {
	TaskID  uint64
	Attempt uint32
	// Worker is the identity of the node.
	Worker string
	// Owner is empty for a worker without one.
	Owner string
}

type checkedResult struct {
	Reproduction
	hash digest
}

// loggedVerdict is the verdict of a re-execution, with its place under the checkpoint of its proof.
type loggedVerdict struct {
	name     string
	result   checkedResult
	checks   []checkedResult
	leaf     digest
	position uint64
	path     []digest
}

func (r *reader) checkedResult(value any) checkedResult {
	members := r.object(value, "epoch", "node", "owner", "result_hash", "task")
	found := checkedResult{hash: r.digest(members["result_hash"])}
	found.TaskID, found.Attempt = r.integer(members["task"]), r.small(members["epoch"])
	found.Worker = r.digest(members["node"]).String()
	if members["owner"] != nil {
		found.Owner = r.text(members["owner"])
	}
	return found
}

func (r *reader) loggedVerdict(value any) loggedVerdict {
	members := r.object(value, "record", "position", "path")
	record := r.object(members["record"], "checks", "job", "outvoted", "result", "verdict")
	if r.integer(record["job"]); record["outvoted"] != nil {
		r.digest(record["outvoted"])
	}
	found := loggedVerdict{
		name:     r.text(record["verdict"]),
		result:   r.checkedResult(record["result"]),
		leaf:     sha([]byte{0}, canonical(withType(record, "urn:grey:log:verdict:v1"))),
		position: r.integer(members["position"]),
		path:     r.digests(members["path"]),
	}
	for _, check := range r.array(record["checks"]) {
		if r.err == nil {
			found.checks = append(found.checks, r.checkedResult(check))
		}
	}
	return found
}

// judge checks that a log of this root and size has the verdicts, that they are about the statement, and that none
// contradicts it. It adds their reproductions to the execution.
func (s *statement) judge(verdicts any, root digest, size uint64) error {
	own, r := &s.execution, &reader{}
	isOwn := func(c checkedResult) bool {
		return c.TaskID == own.TaskID && c.Attempt == own.Attempt && c.Worker == own.Worker && c.hash == s.result
	}
	elements := r.array(verdicts)
	if r.err != nil || len(elements) > maxVerdicts {
		return refuse("format", "`verdicts` is not an array of at most %d verdicts", maxVerdicts)
	}
	var next uint64
	for _, element := range elements {
		verdict := r.loggedVerdict(element)
		// A verdict that this version does not know might be a contradiction.
		contradicts := verdict.name != "reproduced" && verdict.name != "inconclusive"
		switch {
		case r.err != nil:
			return refuse("format", "a verdict is malformed: %v", r.err)
		case verdict.position < next:
			return refuse("verdicts", "a verdict comes twice, or out of order")
		case !leadsTo(root, verdict.leaf, verdict.position, size, verdict.path):
			return refuse("verdicts", "a verdict is not in the cluster's log: it was changed, or its path is wrong")
		case contradicts && (isOwn(verdict.result) || slices.ContainsFunc(verdict.checks, isOwn)):
			return refuse("verdicts", "t%d: the result is contradicted: its verdict is %.80q", own.TaskID, verdict.name)
		case !isOwn(verdict.result):
			return refuse("verdicts", "a verdict is about another result, of t%d", verdict.result.TaskID)
		}
		next = verdict.position + 1
		if verdict.result.Owner != "" {
			own.judgedOwners = append(own.judgedOwners, verdict.result.Owner)
		}
		for _, check := range verdict.checks {
			if check.hash == s.result && check.Worker != own.Worker {
				own.Reproductions = append(own.Reproductions, check.Reproduction)
			}
		}
	}
	return nil
}

// addVerdict keeps the text of an attachment for the next task.
func (s *sharedLines) addVerdict(text string) error {
	if len(text) > maxVerdictBytes {
		return refuse("format", "a verdict has more than %d bytes", maxVerdictBytes)
	}
	if len(s.verdicts) == maxVerdicts {
		return refuse("format", "a result has more than %d verdicts", maxVerdicts)
	}
	verdict, err := parse([]byte(text))
	// Only a verdict of the right form is kept, so its text bounds its memory.
	r := &reader{err: err}
	if r.loggedVerdict(verdict); r.err != nil {
		return refuse("format", "a verdict is malformed: %v", r.err)
	}
	s.verdicts = append(s.verdicts, verdict)
	s.unused++
	return nil
}

// otherOwners is the number of owners that are certainly not the result's own, among the reproductions that count. A
// worker without an owner can belong to anybody: it adds none, and as the result's worker it takes one away.
func (e *Execution) otherOwners(counts func(Reproduction) bool) int {
	ofWorkers, others := map[string]string{}, map[string]bool{}
	for _, each := range e.Reproductions {
		if each.Owner != "" && counts(each) {
			ofWorkers[each.Worker] = each.Owner
		}
	}
	for _, owner := range ofWorkers {
		if !slices.Contains(e.judgedOwners, owner) {
			others[owner] = true
		}
	}
	if len(e.judgedOwners) == 0 {
		return max(len(others)-1, 0)
	}
	return len(others)
}

// checkReproduced holds each result to [Requirements.Reproduced].
func (b *bundleReader) checkReproduced() error {
	if b.required.Reproduced == 0 {
		return nil
	}
	type attempt struct {
		task  uint64
		epoch uint32
	}
	proven, confirming := map[attempt]bool{}, map[attempt]bool{}
	for _, task := range b.tasks {
		if signed := task.Execution; signed != nil {
			proven[attempt{task.TaskID, signed.Attempt}] = signed.TaskID == task.TaskID
			for _, each := range signed.Reproductions {
				confirming[attempt{each.TaskID, each.Attempt}] = true
			}
		}
	}
	// A verdict has neither the tier nor the isolation level of a re-execution. Each proof of the bundle has met them.
	needsProof := isBelow(tiers, "software", b.required.Tier) ||
		isBelow(isolationLevels, "process-group", b.required.Isolation)
	counts := func(each Reproduction) bool { return !needsProof || proven[attempt{each.TaskID, each.Attempt}] }
	for _, task := range b.tasks {
		// A re-execution has the result of the task that it confirms, so the owners of that one count for both.
		if signed := task.Execution; signed != nil && !confirming[attempt{signed.TaskID, signed.Attempt}] {
			// Otherwise an author could cut a wrong result out of the chain.
			if task.from == nil && !signed.isNoop() {
				return refuse("owners", "the bundle lacks the inputs of t%d, so it may build on results that nobody has "+
					"reproduced", task.TaskID)
			}
			if owners := signed.otherOwners(counts); owners < b.required.Reproduced {
				return refuse("owners", "%d other owner(s) got the result of t%d, and the minimum is %d", owners,
					task.TaskID, b.required.Reproduced)
			}
		}
	}
	return nil
}
