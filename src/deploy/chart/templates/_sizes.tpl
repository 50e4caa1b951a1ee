{{/* How much data a pod can hold, for the checks and the notes. The nodes compute their limits themselves. */}}

{{/* The bytes of the pod's memory limit, or else of its request. */}}
{{- define "quorate.podMemory" -}}
{{- $resources := .Values.master.resources }}
{{- ($resources.limits).memory | default ($resources.requests).memory | include "quorate.bytes" }}
{{- end }}

{{/* The MiB of data at which a node without max-spill evicts keys or refuses writes. */}}
{{- define "quorate.dataLimit" -}}
{{- $given := dig "max-process-memory" 0 .Values.config | include "quorate.bytes" | int64 }}
{{- $memory := $given | default (include "quorate.podMemory" . | int64) }}
{{- $limit := sub $memory (add (div $memory 8) 50331648) }}
{{- div (dig "max-memory" 0 .Values.config | include "quorate.bytes" | int64 | default $limit | min $limit) 1048576 }}
{{- end }}

{{/*
Says what to do if the volume is smaller than `percent` of the data limit, plus the scratch file and `extra` MiB.
Takes these two and `root`. The advice follows the rule in docs/operate/sizing.md.
*/}}
{{- define "quorate.smallVolume" -}}
{{- $persistence := .root.Values.master.persistence }}
{{- $spill := div (dig "max-spill" 0 .root.Values.config | include "quorate.bytes") 1048576 }}
{{- $data := add (include "quorate.dataLimit" .root) $spill }}
{{- $volume := div (include "quorate.bytes" $persistence.size) 1048576 }}
{{- if and $persistence.enabled (lt $volume (add (div (mul $data .percent) 100) (mul $spill 2) .extra)) }}
{{- $needed := add1 (divf (addf (mulf $data 3.5) (mul $spill 2)) 1024 | ceil | int64) }}
{{- $fits := div (mul (sub $volume (min 1024 (div $volume 2))) 2) 7 -}}
master.persistence.size is {{ $persistence.size }}, but each volume needs {{ $needed }}Gi for the {{ $data }} MiB
  of data that a pod can hold. {{ if $spill }}Lower config.max-spill{{ else }}Set config.max-memory={{ $fits }}mb{{ end }}, or install with larger volumes;
  an upgrade can't enlarge them.
{{- end }}
{{- end }}
