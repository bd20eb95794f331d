# Three nodes, each with an application beside it, for Kubernetes 1.31 or later.
# containers.md says how to make the images and the Secret that this needs.

# Gives each pod a name that outlives its address: flotilla-1.flotilla-nodes.
apiVersion: v1
kind: Service
metadata:
  name: flotilla-nodes
spec:
  clusterIP: None
  # No node is ready before it has found others.
  publishNotReadyAddresses: true
  selector: {app: flotilla}
  ports:
    - {name: members, port: 7400, targetPort: members}
    - {name: https, port: 7401, targetPort: https}
---
# For clients in other pods: https://flotilla:7401 leads to a node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: flotilla
spec:
  selector: {app: flotilla}
  ports:
    - {name: https, port: 7401, targetPort: https}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: flotilla
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: flotilla}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: flotilla
spec:
  serviceName: flotilla-nodes
  replicas: 3
  # Pod flotilla-1 is node 1; there is no node 0.
  ordinals: {start: 1}
  # The first start needs all nodes, so none may wait until another is ready.
  podManagementPolicy: Parallel
  # Kubernetes' own rolling update would delete a pod while another is down, and lose the majority.
  # Run kubernetes-rollout.sh after each change. The null lets this apply over a RollingUpdate.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  # The cluster's DNS may give out a pod's old address for 30 s. A rollout waits that out.
  minReadySeconds: 30
  selector:
    matchLabels: {app: flotilla}
  template:
    metadata:
      labels: {app: flotilla}
    spec:
      # The application stops first. The daemon then drains for up to 25 s.
      terminationGracePeriodSeconds: 60
      # The daemon would warn of FLOTILLA_PORT and others, which look like its settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # One machine must not take a majority with it. Remove this to try it on a single one.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: flotilla}
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        # Every container is in this group, and so may use the databases.
        fsGroup: 7400
        # Otherwise each mount opens every file to the group, also a database that you closed.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}

      initContainers:
        # A volume's top belongs to root and has lost+found, so the node gets a directory in it.
        # The group can read a Secret's files, and the daemon refuses such a key, so it gets a copy.
        - name: prepare
          image: flotilla
          imagePullPolicy: IfNotPresent
          args:
            - sh
            - -ec
            - |
              install -d -m 2750 /volume/node
              install -m 600 /certificates/node$(FLOTILLA_ID).pem /volume/node/flotilla.pem
          env:
            - &id
              name: FLOTILLA_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
          volumeMounts:
            - {name: data, mountPath: /volume}
            - {name: certificates, mountPath: /certificates, readOnly: true}
          securityContext: &powerless
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}

        # A sidecar: it starts before the application and stops after it. In pods without an
        # application, move it to `containers` and leave out restartPolicy.
        - name: flotillad
          image: flotilla
          imagePullPolicy: IfNotPresent
          restartPolicy: Always
          env:
            - *id
            - name: FLOTILLA_MEMBERS
              value: 1=flotilla-1.flotilla-nodes:7400,2=flotilla-2.flotilla-nodes:7400,3=flotilla-3.flotilla-nodes:7400
            - {name: TMPDIR, value: /tmp}
          ports:
            - {name: members, containerPort: 7400}
            - {name: https, containerPort: 7401}
          # These two paths need neither TLS nor a token. Only readiness depends on the other
          # nodes: a restart brings no majority back.
          startupProbe:
            httpGet: {path: /livez, port: https}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 600
          livenessProbe:
            httpGet: {path: /livez, port: https}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: https}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 2
          # No limit for the processor: a leader that is throttled misses its heartbeats.
          resources:
            requests: {cpu: 250m, memory: 256Mi}
          volumeMounts:
            - {name: data, subPath: node, mountPath: /var/lib/flotilla}
            - {name: daemon-tmp, mountPath: /tmp}
          securityContext: *powerless

      containers:
        # Put your application here. This one only waits, for `kubectl exec … sqlite3`.
        - name: app
          image: flotilla-extension
          imagePullPolicy: IfNotPresent
          command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
          volumeMounts:
            - {name: data, subPath: node, mountPath: /var/lib/flotilla}
            - {name: app-tmp, mountPath: /tmp}
          securityContext:
            <<: *powerless
            # Any user but the daemon's, who can read the node's key and give orders.
            runAsUser: 1000
            runAsGroup: 1000

      volumes:
        - name: certificates
          secret: {secretName: flotilla-certificates, defaultMode: 0440}
        # SQLite sorts in temporary files. `flotilla restore` and `verify` put whole databases there.
        - {name: daemon-tmp, emptyDir: {}}
        - {name: app-tmp, emptyDir: {}}

  # A disk, not a network file system: SQLite's WAL needs shared memory and locks.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
