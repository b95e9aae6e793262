// Package proof verifies proofs of executions offline: which worker ran a task, what it ran, how the task ended, and
// that the cluster accepted the result. [Check] takes the proof of one attempt:
//
//	root, err := proof.ParseRoot(rootFile)
//	required := proof.Requirements{Tenant: "astro", Isolation: "full", Quorum: 2, Strict: true}
//	execution, verdict, err := proof.Check(file, root, required)
//	err = execution.VerifyStdout(stdout)
//
// [CheckBundle] takes the bundle of a job, which also shows the program and the inputs of each task:
//
//	tasks, verdict, err := proof.CheckBundle(bundle, root, required)
//
// # You must compare the tasks yourself
//
// This package reads no task file, no lock file and no directory of results, and [Verdict.NotChecked] says so. Even a
// strict check accepts a bundle of other commands on other data, and one that leaves out tasks whose files no other
// task got. So check that the returned tasks are exactly the expected ones, compare each Program and Inputs with your
// own, and compare your files with [Execution.VerifyFile]. Do not rely on names and numbers of tasks, because no
// signature covers them. `grey verify --task-file FILE --results DIR` does all of that, and also checks the packages of
// environments.
package proof
