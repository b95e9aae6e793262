# shellcheck shell=bash
# For benchmarks to source: enters a temporary folder with a local cluster of its own, and removes both at the end.
# The script's first argument is the binary.
grey=$(realpath "$1")
folder=$(mktemp -d)
trap '"$grey" down --quiet || true; rm -rf "$folder"' EXIT
cd "$folder" || exit
unset GREY_ADDR GREY_CONTEXT GREY_TOKEN GREY_CA
export GREY_DATA=$folder/data XDG_CACHE_HOME=$folder/cache
