# What kwok does in place of the kubelets. It renews the leases of the nodes by itself.
# Real kubelets do not wait for each other. With kwok's four workers, a slow API server would lose nodes.
apiVersion: config.kwok.x-k8s.io/v1alpha1
kind: KwokConfiguration
options: {nodeLeaseParallelism: 64, nodePlayStageParallelism: 16, podPlayStageParallelism: 16}
---
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: node-becomes-ready}
spec:
  resourceRef: {apiGroup: v1, kind: Node}
  selector:
    matchExpressions:
      - {key: '.status.conditions.[] | select(.type == "Ready") | .status', operator: NotIn, values: ["True"]}
  next:
    statusTemplate: |
      conditions:
      - {type: Ready, status: "True", reason: KubeletReady, lastHeartbeatTime: "{{ Now }}", lastTransitionTime: "{{ Now }}"}
---
# A kubelet reports an unchanged status every five minutes, on average.
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: node-reports}
spec:
  resourceRef: {apiGroup: v1, kind: Node}
  selector:
    matchExpressions:
      - {key: '.status.conditions.[] | select(.type == "Ready") | .status', operator: In, values: ["True"]}
  delay: {durationMilliseconds: 60000, jitterDurationMilliseconds: 540000}
  immediateNextStage: true
  next:
    statusTemplate: |
      conditions:
      - {type: Ready, lastHeartbeatTime: "{{ Now }}"}
---
# The selectors of pods are in CEL, because kwok converts each object to JSON for the other kind.
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: pod-starts}
spec:
  resourceRef: {apiGroup: v1, kind: Pod}
  selector:
    matchExpressions:
      - cel: {expression: '!has(self.metadata.deletionTimestamp)'}
      - cel: {expression: self.status.phase == "Pending"}
  next:
    statusTemplate: |
      phase: Running
      startTime: "{{ Now }}"
      conditions:
      {{ range list "Initialized" "ContainersReady" "Ready" }}
      - {type: {{ . }}, status: "True", lastTransitionTime: "{{ Now }}"}
      {{ end }}
      containerStatuses:
      {{ range .spec.containers }}
      - name: "{{ .name }}"
        image: "{{ .image }}"
        imageID: "{{ .image }}@sha256:{{ sha256sum .image }}"
        containerID: "containerd://{{ sha256sum $.metadata.uid }}"
        ready: true
        restartCount: 0
        state: {running: {startedAt: "{{ Now }}"}}
      {{ end }}
---
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: pod-ends}
spec:
  resourceRef: {apiGroup: v1, kind: Pod}
  selector:
    matchExpressions:
      - cel: {expression: has(self.metadata.deletionTimestamp)}
  next: {delete: true}
