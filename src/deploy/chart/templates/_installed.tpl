{{/*
What follows from the pods that are running. A rollback, `helm template` and Argo CD can't look at them, and render as
if there were none.
*/}}

{{/* The pods of the installed StatefulSet as a JSON list, in the order of their numbers. */}}
{{- define "quorate.installedPods" -}}
{{- $name := include "quorate.fullname" . }}
{{- $pods := list }}
{{- range $number := ((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).replicas | int | until }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $number) }}
{{- $isReady := false }}
{{- range ($pod.status).conditions }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- $isReady = not $pod.metadata.deletionTimestamp }}
{{- end }}
{{- end }}
{{- $pods = append $pods (dict
  "name" (printf "%s-%d" $name $number)
  "isReady" $isReady
  "machine" ($pod.spec).nodeName
  "checksum" (dig "metadata" "annotations" "checksum/pod" "" $pod)
) }}
{{- end }}
{{- toJson $pods }}
{{- end }}

{{/* The machines that have more than one pod. */}}
{{- define "quorate.sharedMachines" -}}
{{- $seen := list }}
{{- $shared := list }}
{{- range include "quorate.installedPods" . | fromJsonArray }}
{{- if and .machine (has .machine $seen) }}
{{- $shared = append $shared .machine }}
{{- end }}
{{- $seen = append $seen .machine }}
{{- end }}
{{- uniq $shared | join ", " }}
{{- end }}

{{/*
Fails if a rolling update would take the majority away. Takes `root`, and the `checksum` of the new pods.

Kubernetes restarts a pod as soon as all pods with higher numbers are ready, whatever the state of those with lower
numbers. An update is allowed if the cluster has no majority anyway, because it may be the repair.
*/}}
{{- define "quorate.checkUpdate" -}}
{{- $pods := include "quorate.installedPods" .root | fromJsonArray }}
{{- $size := include "quorate.size" .root | int }}
{{- $ready := 0 }}
{{- range $pods }}
{{- $ready = add $ready (ternary 1 0 .isReady) }}
{{- end }}
{{- $down := list }}
{{- if and (ge $size 3) (gt (mul $ready 2) (len $pods)) }}
{{- range slice $pods 0 (min $size (len $pods)) }}
{{- $left := sub $size (add1 (len $down)) }}
{{- if not .isReady }}
{{- $down = append $down .name }}
{{- else if and (ne .checksum $.checksum) (le (mul $left 2) $size) }}
{{- fail (printf `this upgrade would restart %s and take the majority away, because these pods are not ready: %s.
Bring them back first. If they need this upgrade, add --set master.updateStrategy.type=OnDelete, and delete them.
When they are ready, upgrade with --set master.updateStrategy.type=RollingUpdate` .name (join ", " $down)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
