# Faults of pods, links, clocks and disks, one after another, for Chaos Mesh. Each has the name of the same fault in
# `cargo xtask chaos`. The experiments reach the namespace of this resource only:
# kubectl -n grey-staging create -f workflow.yaml
apiVersion: chaos-mesh.org/v1alpha1
kind: Workflow
metadata:
  generateName: grey-chaos-
spec:
  entry: all
  templates:
    - name: all
      templateType: Serial
      deadline: 30m
      children:
        - kill-server
        - recovery
        - kill-worker
        - recovery
        - cut-off-server
        - recovery
        - cut-off-worker-past-its-lease
        - recovery
        - bad-weather
        - recovery
        - narrow-cables
        - recovery
        - move-clock
        - recovery
        - fill-disk
        - recovery
        - restart-all
    # The cluster is whole again before the next fault.
    - name: recovery
      templateType: Suspend
      deadline: 60s
    - name: kill-server
      templateType: PodChaos
      deadline: 10s
      podChaos:
        action: pod-kill
        mode: one
        selector: &servers
          labelSelectors: { app.kubernetes.io/name: grey, app.kubernetes.io/component: server }
    - name: kill-worker
      templateType: PodChaos
      deadline: 10s
      podChaos:
        action: pod-kill
        mode: one
        selector: &workers
          labelSelectors: { app.kubernetes.io/name: grey, app.kubernetes.io/component: worker }
    - name: cut-off-server
      templateType: NetworkChaos
      deadline: 15s
      networkChaos:
        action: partition
        mode: one
        selector: *servers
        direction: both
        target: { mode: all, selector: *servers }
    # A worker's lease expires in that time, so its short tasks run again elsewhere.
    - name: cut-off-worker-past-its-lease
      templateType: NetworkChaos
      deadline: 30s
      networkChaos:
        action: partition
        mode: one
        selector: *workers
        direction: both
        target: { mode: all, selector: *servers }
    - name: bad-weather
      templateType: NetworkChaos
      deadline: 60s
      networkChaos:
        action: netem
        mode: all
        selector: *servers
        delay: { latency: 25ms, jitter: 25ms, correlation: "0" }
        loss: { loss: "10", correlation: "0" }
    - name: narrow-cables
      templateType: NetworkChaos
      deadline: 60s
      networkChaos:
        action: bandwidth
        mode: all
        selector: *servers
        bandwidth: { rate: 256kbps, limit: 20971520, buffer: 10000 }
    - name: move-clock
      templateType: TimeChaos
      deadline: 30s
      timeChaos:
        mode: one
        selector: *servers
        containerNames: [server]
        # Longer than the lifetime of a certificate.
        timeOffset: -720h
    # Error 28 is that of a disk without space.
    - name: fill-disk
      templateType: IOChaos
      deadline: 30s
      ioChaos:
        action: fault
        mode: one
        selector: *servers
        containerNames: [server]
        volumePath: /var/lib/grey
        methods: [write]
        errno: 28
        percent: 100
    - name: restart-all
      templateType: PodChaos
      deadline: 10s
      podChaos:
        action: pod-kill
        mode: all
        selector: *servers
