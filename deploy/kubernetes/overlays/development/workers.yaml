# An unprivileged pod may create no namespaces, so its worker cannot separate the tasks of different people.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: grey-worker
spec:
  template:
    spec:
      containers:
        - name: worker
          env:
            - { name: GREY_TRUSTED_SUBMITTERS, value: "true" }
