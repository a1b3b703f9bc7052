# shellcheck shell=bash
# Gets conda-forge's packages for the scripts that source this file.

# kubernetes.yaml is compared with Helm's output, so all scripts use one version.
# shellcheck disable=SC2034
HELM_PACKAGE='kubernetes-helm=4.2'

# fetch_conda FOLDER PACKAGE...
# Puts the packages' programs into FOLDER/bin, unless an earlier call has done so. Returns 1 after an error.
fetch_conda() {
  local folder=$1 action=create
  shift
  if [[ -f $folder/fetched ]] && ! printf '%s\n' "$@" | grep -q -v -x -F -f "$folder/fetched"; then
    return
  elif ! command -v micromamba >/dev/null; then
    echo "micromamba is missing; it fetches these packages from conda-forge: $*" >&2
    return 1
  fi
  echo "fetching from conda-forge into $folder: $*" >&2
  [[ ! -d $folder/conda-meta ]] || action=install
  micromamba "$action" --quiet --yes --prefix "$folder" --override-channels --channel conda-forge "$@" >&2 || return 1
  printf '%s\n' "$@" >>"$folder/fetched"
}
