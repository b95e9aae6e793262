---------------------------- MODULE GreyConsensus ----------------------------
(* Raft as Grey uses it: pre-vote, an entry of its own for every new leader, and commitment of entries of the    *)
(* leader's own term only. Messages are not modelled. A step reads the sender's present state, which has the same *)
(* effect: a leader's log only grows within a term, so every prefix of it is the content of an earlier message.  *)
EXTENDS Naturals, Sequences, FiniteSets, TLC

CONSTANTS
    Servers,
    Nobody,
    MaxTerm,
    MaxLength,  \* the longest log
    Mistake     \* "none", or the name of a deliberate mistake

VARIABLES
    term,       \* the latest term that a server knows
    vote,       \* the candidate that it voted for in this term
    role,
    log,        \* the terms of its entries. Term and position identify an entry
    commit,     \* how many entries it knows as committed
    votes,      \* the servers that voted for a candidate
    match       \* for a leader, how many entries each server has confirmed

vars == <<term, vote, role, log, commit, votes, match>>

Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a > b THEN a ELSE b
Symmetry == Permutations(Servers)
IsQuorum(some) ==
    IF Mistake = "half_is_a_quorum" THEN 2 * Cardinality(some) >= Cardinality(Servers) - 1
    ELSE 2 * Cardinality(some) > Cardinality(Servers)
LastTerm(entries) == IF Len(entries) = 0 THEN 0 ELSE entries[Len(entries)]
Nothing == [s \in Servers |-> 0]

\* Whether the log of `candidate` is at least as recent as that of `voter`.
IsRecent(candidate, voter) ==
    \/ Mistake = "vote_for_an_old_log"
    \/ LastTerm(log[candidate]) > LastTerm(log[voter])
    \/ /\ LastTerm(log[candidate]) = LastTerm(log[voter])
       /\ Len(log[candidate]) >= Len(log[voter])

Init ==
    /\ term = Nothing
    /\ vote = [s \in Servers |-> Nobody]
    /\ role = [s \in Servers |-> "follower"]
    /\ log = [s \in Servers |-> <<>>]
    /\ commit = Nothing
    /\ votes = [s \in Servers |-> {}]
    /\ match = [s \in Servers |-> Nothing]

\* A server asks for votes only after a quorum has said in a pre-vote that it would get them.
Campaign(s) ==
    /\ role[s] # "leader"
    /\ term[s] < MaxTerm
    /\ IsQuorum({other \in Servers : IsRecent(s, other)})
    /\ term' = [term EXCEPT ![s] = @ + 1]
    /\ vote' = [vote EXCEPT ![s] = s]
    /\ role' = [role EXCEPT ![s] = "candidate"]
    /\ votes' = [votes EXCEPT ![s] = {s}]
    /\ UNCHANGED <<log, commit, match>>

Grant(s, candidate) ==
    /\ role[candidate] = "candidate"
    /\ s \notin votes[candidate]
    /\ \/ term[s] < term[candidate]
       \/ /\ term[s] = term[candidate]
          /\ \/ vote[s] \in {Nobody, candidate}
             \/ Mistake = "vote_twice"
    /\ IsRecent(candidate, s)
    /\ term' = [term EXCEPT ![s] = term[candidate]]
    /\ vote' = [vote EXCEPT ![s] = candidate]
    /\ role' = [role EXCEPT ![s] = "follower"]
    /\ votes' = [votes EXCEPT ![candidate] = @ \cup {s}, ![s] = {}]
    /\ match' = [match EXCEPT ![s] = Nothing]
    /\ UNCHANGED <<log, commit>>

\* A new leader appends an entry, because it cannot commit earlier entries without one of its own.
Win(s) ==
    /\ role[s] = "candidate"
    /\ IsQuorum(votes[s])
    /\ Len(log[s]) < MaxLength
    /\ role' = [role EXCEPT ![s] = "leader"]
    /\ LET entries == IF Mistake = "lead_without_an_own_entry" THEN log[s] ELSE Append(log[s], term[s])
       IN /\ log' = [log EXCEPT ![s] = entries]
          /\ match' = [match EXCEPT ![s] = [Nothing EXCEPT ![s] = Len(entries)]]
    /\ votes' = [votes EXCEPT ![s] = {}]
    /\ UNCHANGED <<term, vote, commit>>

Propose(s) ==
    /\ role[s] = "leader"
    /\ Len(log[s]) < MaxLength
    /\ log' = [log EXCEPT ![s] = Append(@, term[s])]
    /\ match' = [match EXCEPT ![s][s] = Len(log[s]) + 1]
    /\ UNCHANGED <<term, vote, role, commit, votes>>

\* A follower takes the first `count` entries of a leader, and learns which of them are committed. It removes its own
\* entries only from the first one on that differs.
Accept(s, leader, count) ==
    /\ role[leader] = "leader"
    /\ s # leader
    /\ term[s] <= term[leader]
    /\ LET shared == Min(count, Len(log[s]))
           same == \A i \in 1..shared : log[s][i] = log[leader][i]
           entries ==
               IF same /\ Len(log[s]) >= count THEN log[s]
               ELSE IF Mistake = "append_after_any_entry" /\ Len(log[s]) + 1 = count
                    THEN Append(log[s], log[leader][count])
               ELSE SubSeq(log[leader], 1, count)
           compared == IF Mistake = "commit_entries_that_were_not_compared" THEN Len(entries) ELSE count
       IN /\ log' = [log EXCEPT ![s] = entries]
          /\ commit' = [commit EXCEPT ![s] = Max(@, Min(commit[leader], compared))]
    /\ vote' = [vote EXCEPT ![s] = IF term[s] < term[leader] THEN Nobody ELSE @]
    /\ term' = [term EXCEPT ![s] = term[leader]]
    /\ role' = [role EXCEPT ![s] = "follower"]
    /\ votes' = [votes EXCEPT ![s] = {}]
    /\ match' = [match EXCEPT ![leader][s] = Max(@, count), ![s] = Nothing]

Commit(s) ==
    /\ role[s] = "leader"
    /\ \E count \in (commit[s] + 1)..Len(log[s]) :
        /\ log[s][count] = term[s] \/ Mistake = "commit_an_earlier_term"
        /\ IsQuorum({other \in Servers : match[s][other] >= count})
        /\ commit' = [commit EXCEPT ![s] = count]
    /\ UNCHANGED <<term, vote, role, log, votes, match>>

\* Term, vote, log and the committed position are on the disk.
Restart(s) ==
    /\ role[s] # "follower"
    /\ role' = [role EXCEPT ![s] = "follower"]
    /\ votes' = [votes EXCEPT ![s] = {}]
    /\ match' = [match EXCEPT ![s] = Nothing]
    /\ UNCHANGED <<term, vote, log, commit>>

AcceptSome(s, leader) == \E count \in 0..Len(log[leader]) : Accept(s, leader, count)
AcceptAll(s, leader) == Accept(s, leader, Len(log[leader]))

Next ==
    \E s \in Servers :
        \/ Campaign(s)
        \/ \E other \in Servers : Grant(s, other)
        \/ Win(s)
        \/ Propose(s)
        \/ \E other \in Servers : AcceptSome(s, other)
        \/ Commit(s)
        \/ Restart(s)

Spec == Init /\ [][Next]_vars

\* A leader sends its whole log again and again, and commits. Logs are bounded, so one condition covers all servers.
FairSpec == Spec /\ WF_vars(\E s \in Servers : Commit(s) \/ \E other \in Servers : AcceptAll(s, other))

------------------------------------------------------------------------------

ElectionSafety ==
    \A a, b \in Servers : role[a] = "leader" /\ role[b] = "leader" /\ term[a] = term[b] => a = b

\* Two logs with the same entry at a position are the same up to it.
LogMatching ==
    \A a, b \in Servers : \A i \in 1..Min(Len(log[a]), Len(log[b])) :
        log[a][i] = log[b][i] => SubSeq(log[a], 1, i) = SubSeq(log[b], 1, i)

Agreement ==
    \A a, b \in Servers : \A i \in 1..Min(commit[a], commit[b]) : log[a][i] = log[b][i]

\* A leader has every entry that was committed in its term or before.
LeaderCompleteness ==
    \A leader, s \in Servers : role[leader] = "leader" /\ term[leader] >= term[s] =>
        /\ Len(log[leader]) >= commit[s]
        /\ SubSeq(log[leader], 1, commit[s]) = SubSeq(log[s], 1, commit[s])

\* Every entry of a leader that stays is committed on every server in the end.
IsStable(leader) == role[leader] = "leader" /\ \A s \in Servers : term[s] <= term[leader]
Termination ==
    \A leader \in Servers : \A i \in 1..MaxLength :
        <>[](IsStable(leader) /\ Len(log[leader]) >= i) => []<>(\A s \in Servers : commit[s] >= i)

------------------------------------------------------------------------------

(* A state without the names of servers: how many servers are of each kind. TLC explores one state of each such view. *)
(* `Symmetry` needs 120 permutations for each state of 5 servers, and distinguishes states by the names of voters.    *)
(* States with the same view take the same steps if `ElectionSafety` and `VotesAreCounted` hold: a term names its    *)
(* leader, and `Grant` adds 1 vote exactly if the voter has none in the candidate's term.                            *)
Kind(s) ==
    <<term[s], vote[s] = Nobody, role[s], log[s], commit[s], Cardinality(votes[s]),
      {<<term[leader], match[leader][s]>> : leader \in {other \in Servers : role[other] = "leader"}}>>
Nameless ==
    LET kinds == [s \in Servers |-> Kind(s)] @@ <<>>
    IN {<<kinds[s], Cardinality({other \in Servers : kinds[other] = kinds[s]})>> : s \in Servers}

VotesAreCounted ==
    \A candidate, s \in Servers : role[candidate] = "candidate" /\ term[s] <= term[candidate] =>
        (s \in votes[candidate] <=> term[s] = term[candidate] /\ vote[s] = candidate)
==============================================================================
