# A three-node cluster. docs/guides/install.md has the commands, including those that create these Secrets:
#   stator-root  the root access key
#   stator-join  lets pods join. Keep it even after it expires: while it exists, no pod creates a new cluster
#   stator-tls   optional: enables HTTPS for clients; without it, nodes serve plain HTTP

apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: stator
spec:
  # Run `stator nodes remove` before you lower this.
  replicas: 3
  serviceName: stator-peers
  # A single pod has no majority and never becomes ready, so the others must not wait for it.
  podManagementPolicy: Parallel
  # A pod becomes ready before it has caught up, so update pods manually: delete one, wait until `stator status` reports
  # HEALTHY, then delete the next.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app.kubernetes.io/name: stator
  template:
    metadata:
      labels:
        app.kubernetes.io/name: stator
    spec:
      # Service links would set STATOR_... variables, which look like settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 70
      securityContext:
        runAsNonRoot: true
        runAsUser: 8000
        runAsGroup: 8000
        fsGroup: 8000
        # Otherwise every start makes the node's files accessible to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Requires three machines. Remove this to try it on one.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: stator
      containers:
        - name: stator
          # Push the image to your own registry and put its name here.
          image: stator:0.1.0
          command:
            - /bin/sh
            - -euc
            - |
              trap 'exit 0' TERM
              secret=/secrets/join/secret
              other=stator-0
              if [ "$POD" = stator-0 ]; then
                other=stator-1
              elif ! [ -s $secret ] && ! [ -e "$STATOR_DATA/identity" ]; then
                echo "Waiting for the Secret stator-join"
                until [ -s $secret ]; do sleep 1; done
              fi
              # A node that has joined ignores these. Without them, an empty volume becomes a new cluster.
              if [ -s $secret ]; then export STATOR_JOIN_SECRET_FILE=$secret; fi
              if [ -e $secret ] || [ "$POD" != stator-0 ]; then export STATOR_JOIN="$other.$DOMAIN:8100"; fi
              if [ -s /secrets/tls/tls.crt ]; then
                export STATOR_TLS_CERT=/secrets/tls/tls.crt STATOR_TLS_KEY=/secrets/tls/tls.key
              fi
              exec stator start
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: DOMAIN
              value: stator-peers.$(NAMESPACE).svc
            - name: STATOR_PEER_ADVERTISE
              value: $(POD).$(DOMAIN):8100
            - name: STATOR_ADVERTISE
              value: $(POD).$(DOMAIN):8000
            # Probes also use this port, because it serves plain HTTP even if clients use TLS.
            - name: STATOR_METRICS_LISTEN
              value: 0.0.0.0:9100
            # Use a subdirectory, because the volume's top directory is owned by root.
            - name: STATOR_DATA
              value: /data/node
            - name: STATOR_MEMORY
              value: 2GiB
            - name: STATOR_FUNCTIONS_MEMORY
              value: 1GiB
            # Pods cannot create namespaces, so functions run only if this is set to best-effort. docs/guides/install.md
            # describes the isolation that is lost.
            - name: STATOR_FUNCTIONS_SANDBOX
              value: required
            - name: STATOR_ROOT_ACCESS_KEY
              valueFrom:
                secretKeyRef:
                  name: stator-root
                  key: id
            - name: STATOR_ROOT_SECRET_KEY_FILE
              value: /secrets/root/secret
          ports:
            - {name: clients, containerPort: 8000}
            - {name: peers, containerPort: 8100}
            - {name: metrics, containerPort: 9100}
          # Allow one hour, because a pod may wait for its Secret or replay a long log.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1800
          # Do not use /readyz here, because a restart cannot restore a lost majority.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # Wait until the Service stops routing new connections to this pod.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "5"]
          resources:
            requests: {cpu: "1", memory: 4Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: root, mountPath: /secrets/root, readOnly: true}
            - {name: join, mountPath: /secrets/join, readOnly: true}
            - {name: tls, mountPath: /secrets/tls, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: root
          secret: {secretName: stator-root}
        - name: join
          secret: {secretName: stator-join, optional: true}
        - name: tls
          secret: {secretName: stator-tls, optional: true}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
---
# The client endpoint, which routes to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: stator
spec:
  selector:
    app.kubernetes.io/name: stator
  ports:
    - {name: clients, port: 8000, targetPort: clients}
---
# Gives each pod a DNS name even before it is ready, because pods must reach each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: stator-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: stator
  ports:
    - {name: peers, port: 8100, targetPort: peers}
    - {name: metrics, port: 9100, targetPort: metrics}
---
# Keeps a majority running while machines are drained.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: stator
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: stator
---
# Only Stator nodes may connect to the peer port. Add any linked regions and accelerators.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: stator
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: stator
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: clients
        - port: metrics
    - ports:
        - port: peers
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: stator
