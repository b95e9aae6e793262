---------------------------- MODULE GreyScheduler ----------------------------
(* Assignment of tasks: quotas, fair shares, prefetch, epochs, sessions, leases and tolerances. The model has one *)
(* replicated state, because GreyConsensus shows that the servers agree on it. Workers act on their last          *)
(* messages. A worker runs 1 attempt at a time, and prefetches 1 more. Time is an order: a wait that is at least  *)
(* as long as another, and begins no earlier, ends after it.                                                      *)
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
    MaxGrants,  \* how often the log grants a tolerance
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
    tolerated,  \* the tasks whose attempt has a tolerance in the state
    relied,     \* for each worker, the attempts that it lets outlive its lease
    grants,
    losses,
    returns

replicated == <<phase, epoch, worker, present, accepted, given>>
contact == <<tolerated, relied, grants>>
vars == <<owner, replicated, contact, prefetched, running, returned, results, leased, losses, returns>>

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
    /\ tolerated = {}
    /\ relied = [w \in Workers |-> {}]
    /\ grants = 0
    /\ losses = 0
    /\ returns = 0

IsCurrent(w, attempt) == attempt[1] \in On(w) /\ epoch[attempt[1]] = attempt[2]
Current(w, attempts) == {attempt \in attempts : IsCurrent(w, attempt)}
Requeue(tasks) ==
    /\ phase' = [t \in Tasks |-> IF t \in tasks THEN "waiting" ELSE phase[t]]
    /\ worker' = [t \in Tasks |-> IF t \in tasks THEN Nobody ELSE worker[t]]
    /\ tolerated' = tolerated \ tasks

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
    /\ UNCHANGED <<owner, contact, running, returned, results, leased, present, accepted, losses, returns>>

\* A worker starts an attempt without asking the leader.
Start(w) ==
    /\ running[w] = {}
    /\ \E attempt \in prefetched[w] :
        /\ prefetched' = [prefetched EXCEPT ![w] = @ \ {attempt}]
        /\ running' = [running EXCEPT ![w] = {attempt}]
    /\ UNCHANGED <<owner, replicated, contact, returned, results, leased, losses, returns>>

Finish(w) ==
    /\ running[w] # {}
    /\ running' = [running EXCEPT ![w] = {}]
    /\ results' = [results EXCEPT ![w] = @ \cup running[w]]
    /\ relied' = [relied EXCEPT ![w] = {}]
    /\ UNCHANGED <<owner, replicated, tolerated, grants, prefetched, returned, leased, losses, returns>>

\* The leader asks for an attempt. The worker gives it up only if it has not started.
Revoke(w) ==
    /\ returns < MaxReturns
    /\ returns' = returns + 1
    /\ \E attempt \in IF Mistake = "return_a_running_attempt" THEN running[w] ELSE prefetched[w] :
        /\ prefetched' = [prefetched EXCEPT ![w] = @ \ {attempt}]
        /\ returned' = [returned EXCEPT ![w] = @ \cup {attempt}]
    /\ UNCHANGED <<owner, replicated, contact, running, results, leased, losses>>

\* A revoked task waits again only after the worker's report.
ReportReturned(w) ==
    /\ w \in present
    /\ returned[w] # {}
    /\ returned' = [returned EXCEPT ![w] = {}]
    /\ Requeue({attempt[1] : attempt \in Current(w, returned[w])})
    /\ UNCHANGED <<owner, epoch, prefetched, running, results, leased, present, accepted, given, losses, returns>>
    /\ UNCHANGED <<relied, grants>>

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
            /\ tolerated' = IF counts THEN tolerated \ {t} ELSE tolerated
    /\ UNCHANGED <<owner, epoch, prefetched, running, returned, leased, present, given, relied, grants, losses, returns>>

\* The log grants a running attempt a tolerance. The worker relies on it only if the answer arrives.
Grant(w, arrives) ==
    /\ grants < MaxGrants
    /\ grants' = grants + 1
    /\ w \in present
    /\ \E attempt \in Current(w, running[w]) :
        /\ tolerated' = IF Mistake = "rely_without_a_grant" THEN tolerated ELSE tolerated \cup {attempt[1]}
        /\ relied' = IF arrives THEN [relied EXCEPT ![w] = @ \cup {attempt}] ELSE relied
    /\ UNCHANGED <<owner, replicated, prefetched, running, returned, results, leased, losses, returns>>

\* Without an answer a worker's lease ends. It stops its attempts without a tolerance, and drops the prefetched ones.
EndLease(w) ==
    /\ w \in leased
    /\ losses < MaxLosses
    /\ losses' = losses + 1
    /\ leased' = leased \ {w}
    /\ prefetched' = IF Mistake = "start_after_the_lease" THEN prefetched ELSE [prefetched EXCEPT ![w] = {}]
    /\ running' = [running EXCEPT ![w] = @ \cap relied[w]]
    /\ UNCHANGED <<owner, replicated, contact, returned, results, returns>>

\* The guards end the other attempts after their tolerance.
EndTolerance(w) ==
    /\ w \notin leased
    /\ running[w] # {}
    /\ running' = [running EXCEPT ![w] = {}]
    /\ relied' = [relied EXCEPT ![w] = {}]
    /\ UNCHANGED <<owner, replicated, tolerated, grants, prefetched, returned, results, leased, losses, returns>>

\* The leader counts the lease from a later moment than the worker, so it ends there first. Attempts with a
\* tolerance stay on the lost worker.
Lose(w) ==
    /\ w \in present
    /\ w \notin leased \/ Mistake = "lose_a_worker_too_early"
    /\ present' = present \ {w}
    /\ Requeue(IF Mistake = "leave_tasks_on_a_lost_worker" THEN {} ELSE On(w) \ tolerated)
    /\ UNCHANGED <<owner, epoch, prefetched, running, returned, results, leased, accepted, given, losses, returns>>
    /\ UNCHANGED <<relied, grants>>

\* Any leader counts the whole tolerance of the state from the loss of the worker on, so it ends there first, too.
GiveUp(w) ==
    /\ w \notin present
    /\ On(w) # {}
    /\ running[w] = {} \/ Mistake = "wait_too_briefly"
    /\ Requeue(On(w))
    /\ UNCHANGED <<owner, epoch, prefetched, running, returned, results, leased, present, accepted, given, losses, returns>>
    /\ UNCHANGED <<relied, grants>>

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
        /\ relied' = [relied EXCEPT ![w] = Current(w, @)]
        /\ UNCHANGED <<owner, epoch, returned, results, accepted, given, grants, losses, returns>>

AssignSome == \E t \in Tasks, w \in Workers, arrives \in Deliveries : Assign(t, w, arrives)

Next ==
    \/ AssignSome
    \/ \E w \in Workers : Start(w) \/ Finish(w) \/ Report(w) \/ Revoke(w) \/ ReportReturned(w)
    \/ \E w \in Workers : EndLease(w) \/ Lose(w) \/ Register(w)
    \/ \E w \in Workers : EndTolerance(w) \/ GiveUp(w) \/ \E arrives \in Deliveries : Grant(w, arrives)

Spec == Init /\ [][Next]_vars

FairSpec ==
    /\ Spec
    /\ WF_vars(AssignSome)
    /\ \A w \in Workers : WF_vars(Start(w) \/ Finish(w) \/ Report(w) \/ ReportReturned(w) \/ Register(w))

------------------------------------------------------------------------------

NoQuotaViolation == \A tenant \in Tenants : Cardinality(Held(tenant)) <= Quota

OneCompletion == \A t \in Tasks : accepted[t] <= 1 /\ (phase[t] = "done" <=> accepted[t] = 1)

\* A task that is not done waits, or a worker holds it that is present, or the cluster waits for its tolerance.
NoTaskLost == \A t \in Tasks : phase[t] = "held" => worker[t] \in present \/ t \in tolerated

\* Two workers never run the same task.
OneRuns ==
    \A a, b \in Workers : \A one \in running[a], other \in running[b] : one[1] = other[1] => a = b

\* While two tenants wait and have room, they get the same number of tasks, but for one.
Fairness == \A a, b \in Eligible : given[a] <= given[b] + 1

NoStarvation == \A t \in Tasks : <>(phase[t] = "done")
==============================================================================
