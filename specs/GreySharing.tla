----------------------------- MODULE GreySharing -----------------------------
(* Preemption and gangs. GreyScheduler shows that the state and the workers agree on attempts, so this model has   *)
(* only the state. A job is a task, or a gang of 2 members. Each member needs 1 slot, and no job ends by itself,   *)
(* which is the worst case for loops. Tenants have equal weights. Any waiting job may take free room.              *)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS
    Jobs,
    Tenants,
    Slots,
    Quota,       \* how many slots a tenant may hold
    MaxFailures, \* how often a member fails or is lost
    Mistake      \* "none", or the name of a deliberate mistake

VARIABLES
    owner,    \* the tenant of a job
    size,     \* its members
    phase,    \* "waiting", "claiming" the room of its victims, "running" or "stopping"
    members,  \* how many of its members hold a slot
    failures

vars == <<owner, size, phase, members, failures>>

Symmetry == Permutations(Jobs) \cup Permutations(Tenants)
Sum(jobs, amounts) == Cardinality({unit \in jobs \X (1..Slots) : unit[2] <= amounts[unit[1]]})
In(phases) == {j \in Jobs : phase[j] \in phases}
Of(tenant) == {j \in Jobs : owner[j] = tenant}
\* The slots that a tenant holds once its victims have stopped and its claims are placed.
Share(tenant) == Sum(In({"running", "claiming"}) \cap Of(tenant), size)
HasQuota(j) ==
    \/ Mistake = "ignore_the_quota"
    \/ Sum(Of(owner[j]), members) + Sum(In({"claiming"}) \cap Of(owner[j]), size) + size[j] <= Quota
Bound == IF Mistake = "leave_the_room_unbound" THEN 0 ELSE Sum(In({"claiming"}), size)

Init ==
    /\ owner \in [Jobs -> Tenants]
    /\ size \in [Jobs -> {1, 2}]
    /\ phase = [j \in Jobs |-> "waiting"]
    /\ members = [j \in Jobs |-> 0]
    /\ failures = 0

Place(j) ==
    LET needed == IF Mistake = "start_a_gang_in_part" THEN 1 ELSE size[j] IN
        /\ \/ phase[j] = "waiting" /\ HasQuota(j) /\ Sum(Jobs, members) + Bound + needed <= Slots
           \/ phase[j] = "claiming" /\ Sum(Jobs, members) + needed <= Slots
        /\ phase' = [phase EXCEPT ![j] = "running"]
        /\ members' = [members EXCEPT ![j] = needed]
        /\ UNCHANGED <<owner, size, failures>>

\* The tenant of each victim still holds at least as much afterwards.
MayStop(j, victims) ==
    \A v \in victims :
        IF Mistake = "compare_present_shares"
        THEN Share(owner[v]) > Share(owner[j])
        ELSE Share(owner[v]) - Sum(victims \cap Of(owner[v]), size) >= Share(owner[j]) + size[j]
Suffice(j, victims) == Sum(In({"running", "claiming"}) \ victims, size) + size[j] <= Slots

Preempt(j) ==
    /\ phase[j] = "waiting" /\ HasQuota(j)
    /\ \E victims \in SUBSET In({"running"}) \ {{}} :
        /\ MayStop(j, victims) /\ Suffice(j, victims)
        /\ \A v \in victims : ~Suffice(j, victims \ {v})
        /\ phase' = [k \in Jobs |-> IF k \in victims THEN "stopping" ELSE IF k = j THEN "claiming" ELSE phase[k]]
    /\ UNCHANGED <<owner, size, members, failures>>

\* The order to stop goes to all members of a job.
Fail(j) ==
    /\ phase[j] = "running" /\ failures < MaxFailures
    /\ failures' = failures + 1
    /\ phase' = [phase EXCEPT ![j] = "stopping"]
    /\ UNCHANGED <<owner, size, members>>

\* A job waits again after the end of its last member.
EndMember(j) ==
    /\ phase[j] = "stopping"
    /\ members' = [members EXCEPT ![j] = @ - 1]
    /\ phase' = [phase EXCEPT ![j] = IF members[j] = 1 \/ Mistake = "queue_a_gang_early" THEN "waiting" ELSE @]
    /\ UNCHANGED <<owner, size, failures>>

\* A claim whose room has gone to others ends.
EndClaim(j) ==
    /\ phase[j] = "claiming" /\ Mistake = "leave_the_room_unbound" /\ In({"stopping"}) = {}
    /\ Sum(Jobs, members) + size[j] > Slots
    /\ phase' = [phase EXCEPT ![j] = "waiting"]
    /\ UNCHANGED <<owner, size, members, failures>>

Rest == UNCHANGED vars

Next == Rest \/ \E j \in Jobs : Place(j) \/ Preempt(j) \/ Fail(j) \/ EndMember(j) \/ EndClaim(j)

Spec == Init /\ [][Next]_vars

FairSpec == Spec /\ WF_vars(\E j \in Jobs : Place(j) \/ EndMember(j))

------------------------------------------------------------------------------

NoQuotaViolation == \A tenant \in Tenants : Sum(Of(tenant), members) <= Quota

GangsRunWhole == \A j \in In({"running"}) : members[j] = size[j]

\* No member of an earlier generation is left when a job waits.
OneGeneration == \A j \in In({"waiting", "claiming"}) : members[j] = 0

\* In the end no job stops or claims. So every victim waits or runs again, and none is lost.
NoPreemptionLoop == <>[](In({"stopping", "claiming"}) = {})
==============================================================================
