{{- define "meridian.accessNodes" -}}
{{- range $number := until (int .Values.access.replicas) -}}
{{ if $number }},{{ end }}access-{{ $number }}.meridian:5435
{{- end -}}
{{- end -}}

{{- define "meridian.pod" -}}
# The variables of the service `meridian` would be taken for configuration.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext: { runAsNonRoot: true, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch }
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
{{- end -}}

{{- define "meridian.container" -}}
image: {{ quote .Values.image }}
imagePullPolicy: IfNotPresent
securityContext:
  allowPrivilegeEscalation: false
  capabilities: { drop: [ALL] }
  seccompProfile: { type: RuntimeDefault }
{{- end -}}
