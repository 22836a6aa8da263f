apiVersion: v1
kind: ConfigMap
metadata: { name: meridian }
data:
  {{- $defaults := dict "node.certs" "/run/certs" "cluster.listen" "0.0.0.0:5435" "log.format" "json" }}
  {{- $_ := set $defaults "cluster.join" (include "meridian.accessNodes" .) }}
  {{- range $name, $value := mergeOverwrite $defaults .Values.settings }}
  {{- if kindIs "map" $value }}
  {{- fail (printf "settings.%s must be a single value; with --set, escape the dot in a setting's name" $name) }}
  {{- end }}
  MERIDIAN_{{ $name | replace "." "__" | upper }}: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
  {{- end }}
