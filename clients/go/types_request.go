package grey

// JobRequest is a job of tasks, which the cluster accepts as a whole or refuses.
type JobRequest struct {
	// IdempotencyKey makes it safe to submit the same job again from another process: the cluster returns the first
	// job. Another job under the same key is refused. An empty key means a random one.
	IdempotencyKey string `json:"-"`

	Tasks []TaskRequest `json:"tasks"`
	Name  string        `json:"name,omitempty"`
	// Tenant is for operators. Other tokens submit to their own tenant. Empty means [Options.Tenant].
	Tenant string            `json:"tenant,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
	// Parallel is the maximum number of tasks that run at once; 0 means no limit.
	Parallel uint32 `json:"parallel,omitempty"`
	// MaxFailures cancels the remaining tasks after more permanent failures; nil means never.
	MaxFailures *uint32 `json:"max_failures,omitempty"`
	// WithinQuota refuses the job if it would have to wait for its tenant's quota.
	WithinQuota bool `json:"within_quota,omitempty"`
	// After has jobs that must succeed before this one starts. If one fails, this job is cancelled.
	After []string `json:"after,omitempty"`
	// AfterAny has jobs that must end before this one starts, with any result.
	AfterAny []string `json:"after_any,omitempty"`
	// Notify is a URL that gets a signed request when the job has ended. The operator must allow its host.
	Notify string `json:"notify,omitempty"`
	// NotifySecret names the tenant's secret that signs this request; "WEBHOOK_SECRET" if it is empty.
	NotifySecret string `json:"notify_secret,omitempty"`
}

// TaskRequest is a task to run. Fields with their zero value get the tenant's defaults. To send a zero, such as
// priority 0, set a pointer with [Value].
type TaskRequest struct {
	// Name is for dependencies within the job.
	Name    string   `json:"name,omitempty"`
	Command []string `json:"command,omitempty"`
	// Executor is "process", the default, or "noop", which runs nothing.
	Executor string            `json:"executor,omitempty"`
	Env      map[string]string `json:"env,omitempty"`
	// Secrets of the tenant go into environment variables of the same names.
	Secrets []string `json:"secrets,omitempty"`
	// SecretFiles are secrets of the tenant as files of the same names in the directory GREY_SECRETS.
	SecretFiles []string `json:"secret_files,omitempty"`
	// Stdin is uploaded content, see [Client.Upload].
	Stdin  *Content `json:"stdin,omitempty"`
	Inputs []Input  `json:"inputs,omitempty"`
	// InputsFrom takes output files of other tasks.
	InputsFrom []OutputsOf `json:"inputs_from,omitempty"`
	// Outputs are patterns of files to keep, relative to the directory GREY_OUT.
	Outputs []string `json:"outputs,omitempty"`

	CPUMillicores    *uint64           `json:"cpu_millicores,omitempty"`
	MemoryBytes      *uint64           `json:"memory_bytes,omitempty"`
	DiskBytes        *uint64           `json:"disk_bytes,omitempty"`
	Processes        *uint32           `json:"processes,omitempty"`
	OpenFiles        *uint32           `json:"open_files,omitempty"`
	OutputLimitBytes *uint64           `json:"output_limit_bytes,omitempty"`
	Devices          map[string]uint32 `json:"devices,omitempty"`
	Constraints      *Constraints      `json:"constraints,omitempty"`

	// Network is "none", "internet" or "host". It demands the sandbox level "full".
	Network string `json:"network,omitempty"`
	// Image is an uploaded container image. Like Trees and Mounts, it demands the sandbox level "full".
	Image  *Content `json:"image,omitempty"`
	Trees  []Tree   `json:"trees,omitempty"`
	Mounts []Mount  `json:"mounts,omitempty"`

	TimeoutMS   *uint64 `json:"timeout_ms,omitempty"`
	StopGraceMS *uint64 `json:"stop_grace_ms,omitempty"`
	// Priority is from 0 to 255; higher ones start first.
	Priority *uint8   `json:"priority,omitempty"`
	Retries  *Retries `json:"retries,omitempty"`

	// Count makes an array of equal tasks. GREY_INDEX has the position of each, from 0.
	Count uint32 `json:"count,omitempty"`
	// FirstItem is GREY_ITEM of the first task of an array, and increases by 1 with each further task.
	FirstItem *uint64 `json:"first_item,omitempty"`
	// Items is an uploaded list with one GREY_ITEM per line and task.
	Items *Content `json:"items,omitempty"`
	// After has names of tasks of the same job that must succeed first.
	After []string `json:"after,omitempty"`
	// Verify is "always" to run the task again on another worker and compare the results.
	Verify string `json:"verify,omitempty"`
}

// Value returns a pointer to a value, for optional fields of requests.
func Value[T any](value T) *T { return &value }

// Content is a stored file or stream.
type Content struct {
	// Digest is the SHA-256 in hexadecimal digits.
	Digest    string `json:"digest"`
	SizeBytes uint64 `json:"size_bytes"`
}

// Tree is an uploaded archive that a task sees as a directory at an absolute path.
type Tree struct {
	Path string `json:"path"`
	Content
}

// Mount is a directory of the worker that its operator has declared by name.
type Mount struct {
	Name string `json:"name"`
	// Path is where the task sees it; its path on the worker if it is empty.
	Path     string `json:"path,omitempty"`
	Writable bool   `json:"writable,omitempty"`
}

// Input is a file for the working directory of a task.
type Input struct {
	Path string `json:"path"`
	Content
	Executable bool `json:"executable,omitempty"`
}

// OutputsOf puts the output files of other tasks into one directory.
type OutputsOf struct {
	// Task is a name within the job, or tasks of earlier jobs such as t7 or t9..t12.
	Task string `json:"task"`
	Path string `json:"path"`
}

// Constraints are required properties of the worker.
type Constraints struct {
	Labels  map[string]string `json:"labels,omitempty"`
	Tier    string            `json:"tier,omitempty"`
	Sandbox string            `json:"sandbox,omitempty"`
}

// Retries are the maximum retries after failures of the task itself, and after the loss of its worker.
type Retries struct {
	Failure uint32 `json:"failure"`
	// Infrastructure is 5 if it is nil.
	Infrastructure *uint32 `json:"infrastructure,omitempty"`
}
