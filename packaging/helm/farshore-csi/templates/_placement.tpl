{{/* The nodes of a region, for the spec of a pod. It takes a list of the values and the region's name. */}}
{{- define "farshore.placement" }}
{{- $values := index . 0 }}
{{- $region := index . 1 }}
{{- $others := values (omit $values.regions $region) | sortAlpha }}
{{- if ne $region $values.defaultRegion }}
      nodeSelector: { {{ quote $values.regionLabel }}: {{ index $values.regions $region | quote }} }
{{- else if $others }}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions: [{ key: {{ quote $values.regionLabel }}, operator: NotIn, values: {{ toJson $others }} }]
{{- end }}
{{- end }}
