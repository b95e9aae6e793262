---------------------------- MODULE GreyScheduler ----------------------------
(* Assignment of tasks: quotas, fair shares, prefetch, epochs, sessions and leases. The model has one replicated *)
(* state, because GreyConsensus shows that the servers agree on it. Workers act on their last messages. A worker *)
(* runs 1 attempt at a time, and prefetches 1 more.                                                              *)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS
    Tasks,
    Workers,
    Tenants,
    Nobody,
    Quota,      \* how many tasks of a tenant workers may hold
    MaxLosses,  \* how often workers are lost
    MaxReturns, \* how often prefetched attempts are revoked
    MaxEpoch,   \* how often a task is assigned
    Deliveries, \* {TRUE}, or {TRUE, FALSE} if messages to workers may get lost
    Mistake     \* "none", or the name of a deliberate mistake

VARIABLES
    owner,      \* the tenant of a task
    phase,      \* "waiting", "held" by a worker, or "done"
    epoch,      \* the number of a task's latest assignment
    worker,     \* the worker that holds it
    prefetched, \* for each worker, the attempts that wait for their start: task and epoch
    running,    \* for each worker, the attempts that run
    returned,   \* for each worker, revoked attempts that are not reported
    results,    \* for each worker, attempts that ended and are not reported
    leased,     \* workers whose own lease is valid
    present,    \* workers that the state has as present
    accepted,   \* how many completions of a task were accepted
    given,      \* how many assignments a tenant got
    losses,
    returns

replicated == <<phase, epoch, worker, present, accepted, given>>
vars == <<owner, replicated, prefetched, running, returned, results, leased, losses, returns>>

Symmetry == Permutations(Tasks) \cup Permutations(Workers) \cup Permutations(Tenants)
Held(tenant) == {t \in Tasks : phase[t] = "held" /\ owner[t] = tenant}
On(w) == {t \in Tasks : phase[t] = "held" /\ worker[t] = w}
Waiting(tenant) == {t \in Tasks : phase[t] = "waiting" /\ owner[t] = tenant}
HasRoom(tenant) == Cardinality(Held(tenant)) < Quota \/ Mistake = "ignore_the_quota"
\* The tenants whose tasks could be assigned now.
Eligible == {tenant \in Tenants : Waiting(tenant) # {} /\ HasRoom(tenant)}
\* The tenant with the least service goes next.
IsNext(tenant) ==
    \/ Mistake = "ignore_the_shares"
    \/ \A other \in Eligible : given[tenant] <= given[other]

Init ==
    /\ owner \in [Tasks -> Tenants]
    /\ \A a, b \in Tenants :
        Cardinality({t \in Tasks : owner[t] = a}) = Cardinality({t \in Tasks : owner[t] = b})
    /\ phase = [t \in Tasks |-> "waiting"]
    /\ epoch = [t \in Tasks |-> 0]
    /\ worker = [t \in Tasks |-> Nobody]
    /\ prefetched = [w \in Workers |-> {}]
    /\ running = [w \in Workers |-> {}]
    /\ returned = [w \in Workers |-> {}]
    /\ results = [w \in Workers |-> {}]
    /\ leased = Workers
    /\ present = Workers
    /\ accepted = [t \in Tasks |-> 0]
    /\ given = [tenant \in Tenants |-> 0]
    /\ losses = 0
    /\ returns = 0

IsCurrent(w, attempt) == attempt[1] \in On(w) /\ epoch[attempt[1]] = attempt[2]
Current(w, attempts) == {attempt \in attempts : IsCurrent(w, attempt)}
Requeue(tasks) ==
    /\ phase' = [t \in Tasks |-> IF t \in tasks THEN "waiting" ELSE phase[t]]
    /\ worker' = [t \in Tasks |-> IF t \in tasks THEN Nobody ELSE worker[t]]

\* The quota counts a task from here on, also while it is prefetched. The message to the worker may get lost.
\* Registration repairs that.
Assign(t, w, arrives) ==
    /\ phase[t] = "waiting"
    /\ epoch[t] < MaxEpoch
    /\ w \in present
    /\ Cardinality(On(w)) < 2
    /\ owner[t] \in Eligible
    /\ IsNext(owner[t])
    /\ phase' = [phase EXCEPT ![t] = "held"]
    /\ epoch' = [epoch EXCEPT ![t] = @ + 1]
    /\ worker' = [worker EXCEPT ![t] = w]
    /\ given' = [given EXCEPT ![owner[t]] = @ + 1]
    /\ prefetched' =
        IF arrives /\ w \in leased THEN [prefetched EXCEPT ![w] = @ \cup {<<t, epoch[t] + 1>>}] ELSE prefetched
    /\ UNCHANGED <<owner, running, returned, results, leased, present, accepted, losses, returns>>

\* A worker starts an attempt without asking the leader.
Start(w) ==
    /\ running[w] = {}
    /\ \E attempt \in prefetched[w] :
        /\ prefetched' = [prefetched EXCEPT ![w] = @ \ {attempt}]
        /\ running' = [running EXCEPT ![w] = {attempt}]
    /\ UNCHANGED <<owner, replicated, returned, results, leased, losses, returns>>

Finish(w) ==
    /\ running[w] # {}
    /\ running' = [running EXCEPT ![w] = {}]
    /\ results' = [results EXCEPT ![w] = @ \cup running[w]]
    /\ UNCHANGED <<owner, replicated, prefetched, returned, leased, losses, returns>>

\* The leader asks for an attempt. The worker gives it up only if it has not started.
Revoke(w) ==
    /\ returns < MaxReturns
    /\ returns' = returns + 1
    /\ \E attempt \in IF Mistake = "return_a_running_attempt" THEN running[w] ELSE prefetched[w] :
        /\ prefetched' = [prefetched EXCEPT ![w] = @ \ {attempt}]
        /\ returned' = [returned EXCEPT ![w] = @ \cup {attempt}]
    /\ UNCHANGED <<owner, replicated, running, results, leased, losses>>

\* A revoked task waits again only after the worker's report.
ReportReturned(w) ==
    /\ w \in present
    /\ returned[w] # {}
    /\ returned' = [returned EXCEPT ![w] = {}]
    /\ Requeue({attempt[1] : attempt \in Current(w, returned[w])})
    /\ UNCHANGED <<owner, epoch, prefetched, running, results, leased, present, accepted, given, losses, returns>>

\* Only the attempt that the state knows is accepted.
Report(w) ==
    /\ w \in present
    /\ \E attempt \in results[w] :
        LET t == attempt[1]
            counts == IsCurrent(w, attempt) \/ Mistake = "accept_an_old_epoch"
        IN
            /\ results' = [results EXCEPT ![w] = @ \ {attempt}]
            /\ phase' = IF counts THEN [phase EXCEPT ![t] = "done"] ELSE phase
            /\ worker' = IF counts THEN [worker EXCEPT ![t] = Nobody] ELSE worker
            /\ accepted' = IF counts THEN [accepted EXCEPT ![t] = @ + 1] ELSE accepted
    /\ UNCHANGED <<owner, epoch, prefetched, running, returned, leased, present, given, losses, returns>>

\* Without an answer a worker's lease ends. It stops its attempts, and drops the prefetched ones.
EndLease(w) ==
    /\ w \in leased
    /\ losses < MaxLosses
    /\ losses' = losses + 1
    /\ leased' = leased \ {w}
    /\ prefetched' = IF Mistake = "start_after_the_lease" THEN prefetched ELSE [prefetched EXCEPT ![w] = {}]
    /\ running' = [running EXCEPT ![w] = {}]
    /\ UNCHANGED <<owner, replicated, returned, results, returns>>

\* The leader counts the lease from a later moment than the worker, so it ends there first.
Lose(w) ==
    /\ w \in present
    /\ w \notin leased \/ Mistake = "lose_a_worker_too_early"
    /\ present' = present \ {w}
    /\ Requeue(IF Mistake = "leave_tasks_on_a_lost_worker" THEN {} ELSE On(w))
    /\ UNCHANGED <<owner, epoch, prefetched, running, returned, results, leased, accepted, given, losses, returns>>

\* A registration lists the worker's attempts. It stops those that the state does not know, and the state assigns again
\* those that the worker does not have.
Register(w) ==
    LET listed == prefetched[w] \cup running[w] \cup returned[w] \cup results[w]
        missing == IF Mistake = "ignore_missing_attempts" THEN {} ELSE {t \in On(w) : <<t, epoch[t]>> \notin listed}
    IN
        /\ w \notin present \/ w \notin leased \/ missing # {}
        /\ present' = present \cup {w}
        /\ leased' = leased \cup {w}
        /\ prefetched' = [prefetched EXCEPT ![w] = Current(w, @)]
        /\ running' = [running EXCEPT ![w] = Current(w, @)]
        /\ Requeue(missing)
        /\ UNCHANGED <<owner, epoch, returned, results, accepted, given, losses, returns>>

AssignSome == \E t \in Tasks, w \in Workers, arrives \in Deliveries : Assign(t, w, arrives)

Next ==
    \/ AssignSome
    \/ \E w \in Workers : Start(w) \/ Finish(w) \/ Report(w) \/ Revoke(w) \/ ReportReturned(w)
    \/ \E w \in Workers : EndLease(w) \/ Lose(w) \/ Register(w)

Spec == Init /\ [][Next]_vars

FairSpec ==
    /\ Spec
    /\ WF_vars(AssignSome)
    /\ \A w \in Workers : WF_vars(Start(w) \/ Finish(w) \/ Report(w) \/ ReportReturned(w) \/ Register(w))

------------------------------------------------------------------------------

NoQuotaViolation == \A tenant \in Tenants : Cardinality(Held(tenant)) <= Quota

OneCompletion == \A t \in Tasks : accepted[t] <= 1 /\ (phase[t] = "done" <=> accepted[t] = 1)

\* A task that is not done waits, or a worker holds it that the state has as present.
NoTaskLost == \A t \in Tasks : phase[t] = "held" => worker[t] \in present

\* Two workers never run the same task.
OneRuns ==
    \A a, b \in Workers : \A one \in running[a], other \in running[b] : one[1] = other[1] => a = b

\* While two tenants wait and have room, they get the same number of tasks, but for one.
Fairness == \A a, b \in Eligible : given[a] <= given[b] + 1

NoStarvation == \A t \in Tasks : <>(phase[t] = "done")
==============================================================================
