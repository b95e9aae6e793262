--------------------------- MODULE GreyReplication ---------------------------
(* The content of a result, its completion in the log, and servers that lose their disks. A worker uploads the   *)
(* content first. A server replicates it to a majority, and only then the completion is proposed. The log itself *)
(* is that of GreyConsensus: a completion counts once a majority has stored it.                                   *)
EXTENDS Naturals, FiniteSets, TLC

CONSTANTS
    Servers,
    Results,
    Mistake     \* "none", or the name of a deliberate mistake

VARIABLES
    content,    \* for each server, the results whose content it has
    entries,    \* for each server, the results whose completion its log has
    proposed,
    committed,
    lost        \* servers that have lost their disk, and have not yet copied what a majority has

vars == <<content, entries, proposed, committed, lost>>

Symmetry == Permutations(Servers) \cup Permutations(Results)
IsMajority(some) == 2 * Cardinality(some) > Cardinality(Servers)
With(where, r) == {s \in Servers : r \in where[s]}
\* A cluster survives the loss of so many servers at once.
Tolerated == (Cardinality(Servers) - 1) \div 2

Init ==
    /\ content = [s \in Servers |-> {}]
    /\ entries = [s \in Servers |-> {}]
    /\ proposed = {}
    /\ committed = {}
    /\ lost = {}

Upload(s, r) ==
    /\ r \notin proposed
    /\ r \notin content[s]
    /\ content' = [content EXCEPT ![s] = @ \cup {r}]
    /\ UNCHANGED <<entries, proposed, committed, lost>>

Propose(r) ==
    /\ r \notin proposed
    /\ \/ IsMajority(With(content, r))
       \/ Mistake = "complete_before_the_content" /\ With(content, r) # {}
    /\ proposed' = proposed \cup {r}
    /\ UNCHANGED <<content, entries, committed, lost>>

Append(s, r) ==
    /\ r \in proposed
    /\ r \notin entries[s]
    /\ entries' = [entries EXCEPT ![s] = @ \cup {r}]
    /\ UNCHANGED <<content, proposed, committed, lost>>

Commit(r) ==
    /\ r \notin committed
    /\ \/ IsMajority(With(entries, r))
       \/ Mistake = "commit_on_one_server" /\ With(entries, r) # {}
    /\ committed' = committed \cup {r}
    /\ UNCHANGED <<content, entries, proposed, lost>>

\* The other servers fetch the content of a completion afterwards.
Fetch(s, r) ==
    /\ r \in entries[s]
    /\ r \notin content[s]
    /\ With(content, r) # {}
    /\ Mistake = "fetch_only_until_the_commit" => r \notin committed
    /\ content' = [content EXCEPT ![s] = @ \cup {r}]
    /\ UNCHANGED <<entries, proposed, committed, lost>>

LoseDisk(s) ==
    /\ s \notin lost
    /\ Cardinality(lost) < Tolerated
    /\ lost' = lost \cup {s}
    /\ content' = [content EXCEPT ![s] = {}]
    /\ entries' = [entries EXCEPT ![s] = {}]
    /\ UNCHANGED <<proposed, committed>>

\* A server that replaces a lost one votes only after it has copied the log and the content.
Recover(s) ==
    /\ s \in lost
    /\ lost' = lost \ {s}
    /\ entries' = [entries EXCEPT ![s] = UNION {entries[other] : other \in Servers}]
    /\ content' =
        IF Mistake = "vote_before_the_content" THEN content
        ELSE [content EXCEPT ![s] = UNION {content[other] : other \in Servers}]
    /\ UNCHANGED <<proposed, committed>>

Next ==
    \/ \E r \in Results : Propose(r) \/ Commit(r)
    \/ \E s \in Servers : LoseDisk(s) \/ Recover(s)
    \/ \E s \in Servers, r \in Results : Upload(s, r) \/ Append(s, r) \/ Fetch(s, r)

Spec == Init /\ [][Next]_vars
FairSpec ==
    /\ Spec
    /\ \A s \in Servers, r \in Results : WF_vars(Fetch(s, r)) /\ WF_vars(Append(s, r))
    /\ \A s \in Servers : WF_vars(Recover(s))

------------------------------------------------------------------------------

\* A committed completion is never forgotten, and its content can always be read.
Durability ==
    \A r \in committed : With(entries, r) # {} /\ With(content, r) # {}

\* A server that knows a completion can get its content from some server.
Consistency ==
    \A s \in Servers : \A r \in entries[s] : r \in proposed /\ With(content, r) # {}

\* In the end every server has the content of every completion, unless disks are lost again and again.
Convergence ==
    \A r \in Results : <>[](lost = {}) => [](r \in committed => <>(With(content, r) = Servers))
==============================================================================
