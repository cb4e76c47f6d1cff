# Three replicas, each with a stable DNS name and a volume: store-0.store, store-1.store and store-2.store.
# For pods without volumes, use kubernetes-ephemeral.yaml instead.
#
#   devts keygen cluster.keys
#   kubectl create secret generic store-keys --from-file=cluster.keys
#   kubectl apply -f kubernetes.yaml
#   kubectl get pods -l app=store   # repeat until all three are Running
#   kubectl exec store-0 -- devts init store-0.store:2233
#   kubectl rollout status statefulset/store
#
# `devts init` creates the cluster. No pod is ready before it, so the rollout cannot complete either. Run it by hand,
# and only at the first start. An init container, a Job or a hook would also create an empty cluster
# when the volumes are missing.
apiVersion: v1
kind: Service
metadata:
  name: store
spec:
  clusterIP: None # headless, so that each pod gets its own DNS name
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
kind: StatefulSet
metadata:
  name: store
spec:
  serviceName: store
  replicas: 3 # the store needs a quorum, so two replicas are less available than one
  # A pod is not ready until its peers run, so OrderedReady would never start the second pod. With Parallel,
  # Kubernetes before 1.37 may replace a pod while another is down: start an update only when all are ready.
  podManagementPolicy: Parallel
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
      topologySpreadConstraints: # spread the replicas across zones
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: store
      affinity: # spread them across hosts. A second constraint above would ignore the hosts that have no zone
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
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
              value: store-0.store:2233,store-1.store:2233,store-2.store:2233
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
  volumeClaimTemplates: # one volume per pod, reattached wherever the pod is scheduled
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 4Gi # three checkpoints of the map, and ten times the queues and streams, at their default capacities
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
