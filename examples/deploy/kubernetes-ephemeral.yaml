# Three replicas without volumes or stable names. A new pod starts with an empty disk, and receives the data from
# the running pods. The data is lost if all pods are, so take backups: see docs/backups.md.
#
#   devts keygen cluster.keys
#   kubectl create secret generic store-keys --from-file=cluster.keys
#   kubectl apply -f kubernetes-ephemeral.yaml
#   kubectl get pods -l app=store   # repeat until all three are Running
#   kubectl exec deployment/store -- devts init store:2233
#   kubectl rollout status deployment/store
#
# `devts init` creates the cluster. No pod is ready before it, so the rollout cannot complete either. Run it by hand,
# and only at the first start. An init container, a Job or a hook would also create an empty cluster
# once all pods are lost.
apiVersion: v1
kind: Service
metadata:
  name: store
spec:
  clusterIP: None # headless, so that the name resolves to the addresses of all pods
  publishNotReadyAddresses: true # pods must resolve each other before they can become ready
  selector:
    app: store
  ports:
    - name: cluster
      port: 2233
---
# The service for clients. It only routes to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: store-http
spec:
  selector:
    app: store
  ports:
    - name: http
      port: 80
      targetPort: http
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: store
spec:
  replicas: 3 # an autoscaler can add more, but must not go below DEVTS_EXPECT
  strategy:
    rollingUpdate: # an old pod stops only when a new one can serve
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app: store
  template:
    metadata:
      labels:
        app: store
    spec:
      terminationGracePeriodSeconds: 30 # enough for jobs with the default grace period of 20 s
      enableServiceLinks: false # service links would set variables such as HTTP_PORT
      securityContext:
        fsGroup: 65532 # lets the image's user write to the volume
        runAsNonRoot: true # with the other `securityContext` settings, meets the `restricted` Pod Security Standard
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints: # spread the replicas across zones and hosts
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway # `DoNotSchedule` would rule out the hosts that have no zone
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              app: store
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule # a host that fails takes the disks of its pods with it
          nodeTaintsPolicy: Honor # a tainted host, such as the control plane, would count as empty and stall a rollout
          matchLabelKeys: [pod-template-hash] # ignores the old pods of a rollout, which are about to stop
          labelSelector:
            matchLabels:
              app: store
      containers:
        - name: store
          image: store:1
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          resources: # required in namespaces with a resource quota
            requests:
              cpu: 250m
              memory: 2Gi # a map or sessions at the default capacity, during a restart: see docs/deployment.md
            limits:
              cpu: "2" # a node that is throttled for seconds looks dead to its peers
              memory: 2Gi
          env:
            - name: DEVTS_SEEDS
              value: store
            - name: DEVTS_ADVERTISE
              value: auto # the pod's own IP address
            - name: DEVTS_EXPECT
              value: "3"
            - name: DEVTS_ZONE # the store spreads its voters over the zones
              valueFrom: # Kubernetes copies this label from the host from 1.35 on. Before, the variable is empty
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: DEVTS_CLUSTER
              value: store
            - name: DEVTS_KEY_FILE
              value: /etc/devts/cluster.keys
            - name: DEVTS_DATA
              value: /var/lib/store
            - name: STOP_DELAY
              value: "5" # Kubernetes keeps routing requests to a pod for a while after SIGTERM
          ports:
            - name: cluster # shared by all nodes of the process
              containerPort: 2233
            - name: http
              containerPort: 8080
          # Do not use `/ready` for a liveness or startup probe: a restart cures nothing that it reports.
          readinessProbe:
            httpGet:
              path: /ready
              port: http
            periodSeconds: 2
          volumeMounts:
            - name: keys
              mountPath: /etc/devts # no `subPath`, so that running pods see rotated keys
              readOnly: true
            - name: data
              mountPath: /var/lib/store
      volumes:
        - name: keys
          secret:
            secretName: store-keys
        - name: data
          emptyDir:
            sizeLimit: 4Gi # three checkpoints of the map, and ten times the queues and streams, at their default capacities
---
# Evict one pod at a time when hosts are drained, so that the store keeps its quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: store
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: store
