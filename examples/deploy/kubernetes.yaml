# Three members, each with its own name and disk: store-0.store, store-1.store and store-2.store.
#
#   devts keygen cluster.keys
#   kubectl create secret generic store-keys --from-file=cluster.keys
#   kubectl apply -f kubernetes.yaml
apiVersion: v1
kind: Service
metadata:
  name: store
spec:
  clusterIP: None # each pod gets a name
  publishNotReadyAddresses: true # pods are ready only after they have found each other
  selector:
    app: store
  ports:
    - name: cluster
      port: 2233
---
# For clients. It leads to pods that are ready.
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
  replicas: 3
  # No pod is ready before the others run, so OrderedReady would never start the second pod. With Parallel,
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
      # STOP_DELAY, 5 s for the last requests, 24 s if you add a scheduled job, and 10 s to leave the cluster.
      terminationGracePeriodSeconds: 45
      enableServiceLinks: false # they set variables such as HTTP_PORT
      securityContext:
        fsGroup: 65532 # the user of the image may write on the volume
        runAsNonRoot: true # this, and the container's `securityContext`: for namespaces with the standard `restricted`
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints: # no machine should hold all copies
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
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
          resources: # namespaces with a quota require them
            requests:
              cpu: 250m
              memory: 1Gi # the map (256 MiB by default), and a copy of it while a node joins
            limits:
              cpu: "2" # a node that is held up for seconds looks dead to the others
              memory: 1Gi
          env:
            - name: DEVTS_SEEDS
              value: store-0.store:2233,store-1.store:2233,store-2.store:2233
            - name: DEVTS_EXPECT
              value: "3"
            - name: DEVTS_CLUSTER
              value: store
            - name: DEVTS_KEY_FILE
              value: /etc/devts/cluster.keys
            - name: DEVTS_DATA
              value: /var/lib/store
            - name: STOP_DELAY
              value: "5" # the services send requests for some time after SIGTERM
          ports:
            - name: cluster
              containerPort: 2233
            - name: http
              containerPort: 8080
          readinessProbe:
            httpGet:
              path: /ready
              port: http
            periodSeconds: 2
          volumeMounts:
            - name: keys
              mountPath: /etc/devts # without `subPath`, so that running pods see a new key
              readOnly: true
            - name: data
              mountPath: /var/lib/store
      volumes:
        - name: keys
          secret:
            secretName: store-keys
  volumeClaimTemplates: # one volume for each pod, which it finds again wherever it starts
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 2Gi # the map (256 MiB by default) is there up to three times, with what followed it
---
# While machines are drained, one pod at a time moves.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: store
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: store
