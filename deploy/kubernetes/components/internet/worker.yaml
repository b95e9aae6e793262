apiVersion: apps/v1
kind: Deployment
metadata:
  name: grey-worker
spec:
  template:
    spec:
      containers:
        - name: worker
          volumeMounts:
            - { name: tun, mountPath: /dev/net/tun }
      volumes:
        - name: tun
          hostPath: { path: /dev/net/tun, type: CharDevice }
