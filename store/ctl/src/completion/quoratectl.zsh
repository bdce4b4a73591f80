#compdef quoratectl
# Completion for zsh: source it, or keep it as _quoratectl in a directory of $fpath.
_quoratectl() {
  local -a candidates
  candidates=("${(@f)$("${words[1]}" __complete "${(@)words[2,CURRENT]}" 2>/dev/null)}")
  candidates=("${(@)candidates:#}")
  # A colon separates a name from its description.
  candidates=("${(@)candidates//:/\\:}")
  candidates=("${(@)candidates/$'\t'/:}")
  if (($#candidates)); then
    _describe quoratectl "candidates"
  else
    _files
  fi
}
if [ "$funcstack[1]" = _quoratectl ]; then
  _quoratectl
else
  compdef _quoratectl quoratectl
fi
