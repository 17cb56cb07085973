# An onion service in front of nginx, for Kubernetes:
#
#   kubectl apply --filename kubernetes.yaml
#   kubectl --namespace onion rollout status deployment/onion --timeout 10m
#   kubectl --namespace onion exec deployment/onion -- rustbalance key show /data/rustbalance/main.key
#
# Name your registry's image in it first. docs/install.md explains each part.

apiVersion: v1
kind: Namespace
metadata:
  name: onion
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: rustbalance
  namespace: onion
data:
  rustbalance.toml: |
    drain_s = 30

    [turbo]
    # As many as limits.cpu below has CPUs.
    instances = 2

    [[service]]
    name = "main"

    [[service.port]]
    virtual = 80
    backends = ["web:80"]
    # The cluster's DNS answers this name.
    allow_hostnames = ["web"]
---
# The state, with the key: without it, the address is lost.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: state
  namespace: onion
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 1Gi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: onion
  namespace: onion
spec:
  # One process has the state and publishes the address. For more load, give it more CPUs.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app: onion
  template:
    metadata:
      labels:
        app: onion
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Longer than drain_s, for which open streams go on.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      # No fsGroup: it opens the volume to a group, and RustBalance keeps no keys there. This makes a
      # directory that is RustBalance's alone.
      initContainers:
        - name: directory
          image: busybox:stable
          command:
            - sh
            - -c
            - chmod 755 /data && mkdir -p /data/rustbalance && chown 65532:65532 /data/rustbalance &&
              chmod 700 /data/rustbalance
          securityContext:
            runAsNonRoot: false
            runAsUser: 0
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
              add: [CHOWN, DAC_OVERRIDE, FOWNER]
          volumeMounts:
            - name: state
              mountPath: /data
      containers:
        - name: rustbalance
          image: registry.example/rustbalance:0.2.0
          resources:
            requests:
              cpu: "1"
              memory: 512Mi
            limits:
              cpu: "2"
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # Clients can come.
          readinessProbe:
            exec:
              command: [/usr/bin/rustbalance, status, --ready]
            periodSeconds: 10
            timeoutSeconds: 5
          # The process answers. It ends by itself if a core hangs.
          livenessProbe:
            exec:
              command: [/usr/bin/rustbalance, status]
            initialDelaySeconds: 30
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 4
          volumeMounts:
            - name: configuration
              mountPath: /etc/rustbalance
              readOnly: true
            - name: state
              mountPath: /data
      volumes:
        - name: configuration
          configMap:
            name: rustbalance
        - name: state
          persistentVolumeClaim:
            claimName: state
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: onion
spec:
  replicas: 1
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      automountServiceAccountToken: false
      containers:
        - name: nginx
          image: nginx:stable
          ports:
            - name: http
              containerPort: 80
---
apiVersion: v1
kind: Service
metadata:
  name: web
  namespace: onion
spec:
  selector:
    app: web
  ports:
    - name: http
      port: 80
      targetPort: http
---
# Only RustBalance reaches nginx.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: web
  namespace: onion
spec:
  podSelector:
    matchLabels:
      app: web
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app: onion
