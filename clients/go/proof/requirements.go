package proof

import (
	"fmt"
	"slices"
	"strings"
)

// Both lists are in ascending order.
var (
	tiers           = []string{"software", "measured-tpm", "hardware-degraded", "hardware"}
	isolationLevels = []string{"none", "process-group", "pid-namespace", "limits", "full"}
)

// Requirements are a reader's demands on each proof. The zero value has none.
type Requirements struct {
	// Tenant must have run the tasks.
	Tenant string
	// Tier is the lowest tier of the workers: software, measured-tpm, hardware-degraded or hardware. A worker's tier
	// that starts with lab- counts as software.
	Tier string
	// Isolation is the lowest isolation level: none, process-group, pid-namespace, limits or full. The executor noop
	// needs none.
	Isolation string
	// Quorum is the lowest number of servers that signed the cluster's log. The root file may require more.
	Quorum int
	// Reproduced is the lowest number of other owners whose workers got each result of a bundle, too. A worker without an
	// owner never counts, and its own results need one owner more.
	Reproduced int
	// Strict refuses every gap of the [Verdict].
	Strict bool
	// AllowUnsuccessful accepts the bundle of a job that has not succeeded, unless the check is strict.
	AllowUnsuccessful bool
	// MaxMemoryBytes limits the estimated memory for a bundle, including the gathered inputs of all returned tasks. With
	// 0, it is 256 MiB plus 16 times the bytes read so far, and at most 4 GiB. The garbage collector needs room on top.
	MaxMemoryBytes int64
}

func (r Requirements) validate() error {
	switch {
	case r.Tier != "" && !slices.Contains(tiers, r.Tier):
		return fmt.Errorf("proof: %.80q is not a tier; write one of %s", r.Tier, strings.Join(tiers, ", "))
	case r.Isolation != "" && !slices.Contains(isolationLevels, r.Isolation):
		return fmt.Errorf("proof: %.80q is not an isolation level; write one of %s", r.Isolation,
			strings.Join(isolationLevels, ", "))
	case r.Reproduced < 0:
		return fmt.Errorf("proof: Reproduced is %d; write a positive number, or 0 to demand nothing", r.Reproduced)
	case r.MaxMemoryBytes < 0:
		return fmt.Errorf("proof: MaxMemoryBytes is %d; write a positive number, or 0 for the default", r.MaxMemoryBytes)
	}
	return nil
}

// isBelow counts an unknown name, such as a laboratory's tier, as the lowest.
func isBelow(ascending []string, own, required string) bool {
	return max(slices.Index(ascending, own), 0) < slices.Index(ascending, required)
}

func (r Requirements) check(task uint64, own *Execution) error {
	const unmet = "t%d ran %s %.80q, where `%s` is required"
	switch {
	case r.Tenant != "" && r.Tenant != own.Tenant:
		return refuse("required", unmet, task, "for the tenant", own.Tenant, r.Tenant)
	case isBelow(tiers, own.Tier, r.Tier):
		return refuse("required", unmet, task, "at the tier", own.Tier, r.Tier)
	case !own.isNoop() && isBelow(isolationLevels, own.SandboxLevel, r.Isolation):
		return refuse("required", unmet, task, "at the isolation level", own.SandboxLevel, r.Isolation)
	}
	return nil
}
