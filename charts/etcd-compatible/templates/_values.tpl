{{- /*
Reading values. As in Bitnami's chart, they may contain templates. Each string is evaluated separately and written as JSON, so that neither a value nor
the result of a template can change the structure of a manifest. Every helper here takes (list ROOT VALUE).
*/ -}}

{{- /* A scalar as unquoted text. toString would write a large number with an exponent. */ -}}
{{- define "etcd-compatible.text" -}}
  {{- $value := index . 1 -}}
  {{- if kindIs "string" $value -}}
    {{- if contains "{{" $value }}{{ tpl $value (first .) }}{{ else }}{{ $value }}{{ end -}}
  {{- else if not (kindIs "invalid" $value) -}}
    {{- toJson $value -}}
  {{- end -}}
{{- end -}}

{{- /* Any value as JSON. */ -}}
{{- define "etcd-compatible.json" -}}
  {{- $root := first . -}}
  {{- $value := index . 1 -}}
  {{- $parts := list -}}
  {{- if kindIs "map" $value -}}
    {{- range $key, $item := $value -}}
      {{- $key = include "etcd-compatible.text" (list $root $key) -}}
      {{- $parts = append $parts (printf "%s: %s" (toJson $key) (include "etcd-compatible.json" (list $root $item))) -}}
    {{- end -}}
    {{- printf "{%s}" (join ", " $parts) -}}
  {{- else if kindIs "slice" $value -}}
    {{- range $value }}{{ $parts = append $parts (include "etcd-compatible.json" (list $root .)) }}{{ end -}}
    {{- printf "[%s]" (join ", " $parts) -}}
  {{- else if kindIs "string" $value -}}
    {{- include "etcd-compatible.text" . | toJson -}}
  {{- else -}}
    {{- toJson $value -}}
  {{- end -}}
{{- end -}}

{{- /* A map or list as JSON. It may be given as a string, which is then a template for its YAML. */ -}}
{{- define "etcd-compatible.structure" -}}
  {{- $value := index . 1 -}}
  {{- if kindIs "string" $value -}}
    {{- $parsed := printf "value:%s" (include "etcd-compatible.text" . | nindent 2) | fromYaml -}}
    {{- if or $parsed.Error (kindIs "string" $parsed.value) -}}
      {{- fail (printf "etcd-compatible: expected a map or a list, found %q" $value) -}}
    {{- end -}}
    {{- toJson $parsed.value -}}
  {{- else -}}
    {{- include "etcd-compatible.json" . -}}
  {{- end -}}
{{- end -}}

{{- /* Labels or annotations as JSON, from (list ROOT MAP...). Later maps take precedence. */ -}}
{{- define "etcd-compatible.strings" -}}
  {{- $merged := dict -}}
  {{- range compact (rest .) -}}
    {{- range $key, $value := include "etcd-compatible.structure" (list (first $) .) | fromJson -}}
      {{- if not (kindIs "invalid" $value) }}{{ $_ := set $merged $key (kindIs "string" $value | ternary $value (toJson $value)) }}{{ end -}}
    {{- end -}}
  {{- end -}}
  {{- toJson $merged -}}
{{- end -}}

{{- /* A line "KEY: VALUE" for each KEY that is set in MAP, from (list ROOT MAP KEY...). */ -}}
{{- define "etcd-compatible.fields" -}}
  {{- $lines := list -}}
  {{- range $key := slice . 2 -}}
    {{- with get (index $ 1) $key -}}
      {{- $isText := regexMatch "(Name|IP|Class|Policy|Affinity|interval|Timeout|scheme)$" $key -}}
      {{- $lines = append $lines (printf "%s: %s" $key (include ($isText | ternary "etcd-compatible.json" "etcd-compatible.structure") (list (first $) .))) -}}
    {{- end -}}
  {{- end -}}
  {{- join "\n" $lines -}}
{{- end -}}

{{- /* The elements of a list, one on each line, to continue a YAML sequence. */ -}}
{{- define "etcd-compatible.items" -}}
  {{- $lines := list -}}
  {{- if index . 1 -}}
    {{- range (printf "{\"items\": %s}" (include "etcd-compatible.structure" .) | fromJson).items -}}
      {{- $lines = append $lines (printf "- %s" (toJson .)) -}}
    {{- end -}}
  {{- end -}}
  {{- join "\n" $lines -}}
{{- end -}}
