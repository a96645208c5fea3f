#!/usr/bin/env bash
# Lints the shell, Python and JavaScript files that were added after a commit, and checks the types of those that are not
# tests. Older files are exempt, also after a change or a rename.
#
#   lint-scripts.sh DIR COMMIT
#
# It checks the repository of the current directory. It installs the tools below DIR when a file needs them; see
# install-tools.sh.
set -euo pipefail
tools=$1
scripts=$(dirname "$(realpath "$0")")
PATH=$tools/bin:$PATH:$tools/node_modules/.bin

install() {
	"$scripts/install-tools.sh" "$tools" "$@"
}

is_test() {
	[[ /$1 =~ /(test|testdata)/|/test_[^/]*$|[._]test\.[a-z]+$ ]]
}

# language_of FILE goes by the extension, or else by the interpreter in the first line.
language_of() {
	local kind=${1##*/}
	[[ $kind == *.* ]] || kind=$(head -n 1 "$1" | grep -aoE '^#!.*\b(sh|bash|python3?|node)\b' || true)
	case $kind in
	*.sh | *.bash | '#!'*sh) echo shell ;;
	*.py | '#!'*python*) echo python ;;
	*.js | *.mjs | *.cjs | '#!'*node) echo javascript ;;
	esac
}

check_shell() {
	install shellcheck
	shellcheck --external-sources "$@"
}

check_python() {
	local file
	install ruff mypy
	ruff check --quiet --no-cache "$@"
	for file in "$@"; do # One at a time, because scripts in two directories can have the same name.
		is_test "$file" ||
			mypy --strict --follow-imports=silent --ignore-missing-imports --no-error-summary --cache-dir="$tools/mypy" "$file"
	done
}

check_javascript() {
	local file errors
	install node npm:eslint@10 npm:@eslint/js@10 npm:globals@17 npm:typescript@7 npm:@types/node@26
	# The configuration must be beside the packages that it imports.
	cat >"$tools/eslint.config.mjs" <<-'END'
		import js from '@eslint/js';
		import globals from 'globals';
		export default [js.configs.recommended, {languageOptions: {globals: {...globals.browser, ...globals.node}}}];
	END
	eslint --config "$tools/eslint.config.mjs" --max-warnings 0 "$@"
	for file in "$@"; do
		is_test "$file" && continue
		errors=$(tsc --allowJs --checkJs --strict --noEmit --pretty false --skipLibCheck --target esnext --module preserve \
			--moduleDetection force --typeRoots "$tools/node_modules/@types" --types node "$file" 2>&1) && continue
		# tsc also reports the older files that this one imports. Any other output is a failure.
		if awk -v file="$file(" 'index($0, file) == 1 || !/^( |[^ ]+\([0-9]+,[0-9]+\): )/' <<<"$errors" | grep .; then
			return 1
		fi
	done
}

added=$(git -c core.quotePath=false diff --name-only --find-renames --diff-filter=A "$2" -- &&
	git -c core.quotePath=false ls-files --others --exclude-standard)
shell=() python=() javascript=()
while IFS= read -r file; do
	[[ -f $file ]] || continue
	case $(language_of "$file") in
	shell) shell+=("$file") ;;
	python) python+=("$file") ;;
	javascript) javascript+=("$file") ;;
	esac
done <<<"$added"

echo "Checking ${#shell[@]} shell, ${#python[@]} Python and ${#javascript[@]} JavaScript files."
((${#shell[@]} == 0)) || check_shell "${shell[@]}"
((${#python[@]} == 0)) || check_python "${python[@]}"
((${#javascript[@]} == 0)) || check_javascript "${javascript[@]}"
