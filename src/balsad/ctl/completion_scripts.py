"""Shell completion scripts. They call `TOOL __complete`, which `completion` implements."""

from __future__ import annotations

from typing import Final

_BASH: Final = r"""# bash completion for TOOL
_TOOL_complete() {
    local word line rest=0 cut=""
    local -a words=()
    # Bash splits words at = and :, which are letters here.
    for word in "${COMP_WORDS[@]:1:COMP_CWORD}"; do
        if ((${#words[@]})) && [[ $word == [=:]* || ${words[-1]} == *[=:] ]]; then
            words[-1]+=$word
        else
            words+=("$word")
        fi
    done
    word=""
    ((${#words[@]})) && word=${words[-1]}
    # What bash replaces begins behind the last = or :.
    [[ $word == *[=:]* ]] && cut=${word%"${word##*[=:]}"}
    COMPREPLY=()
    while IFS= read -r line; do
        if [[ $line == :* ]]; then
            rest=${line#:}
        else
            line=${line%%$'\t'*}
            [[ $word == --*=* ]] || line=${line#"$cut"}
            COMPREPLY+=("$line")
        fi
    done < <("${COMP_WORDS[0]/#\~\//"$HOME/"}" __complete "${words[@]}" 2>/dev/null)
    if ((${#COMPREPLY[@]} == 0 && (rest & 4) == 0)); then
        compopt -o filenames 2>/dev/null
        while IFS= read -r line; do
            COMPREPLY+=("$line")
        done < <(compgen -f -- "${word#"$cut"}")
    fi
}
complete -F _TOOL_complete TOOL
"""

_ZSH: Final = r"""#compdef TOOL
_TOOL() {
    local line rest=0
    local -a choices
    for line in "${(@f)$("${words[1]}" __complete "${(@)words[2,CURRENT]}" 2>/dev/null)}"; do
        if [[ $line == :* ]]; then
            rest=${line#:}
        elif [[ -n $line ]]; then
            line=${line//:/\\:}
            choices+=("${line/$'\t'/:}")
        fi
    done
    # Behind --name= the values are completed alone.
    [[ ${words[CURRENT]} == --*=* ]] && compset -P '*='
    if (( $#choices )); then
        _describe 'TOOL' choices
    elif (( (rest & 4) == 0 )); then
        _files
    fi
}
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then
    _TOOL "$@"
else
    compdef _TOOL TOOL
fi
"""

_FISH: Final = r"""# fish completion for TOOL
function __TOOL_complete
    set -l words (commandline -opc)
    set -l word (commandline -ct)
    set -l found ($words[1] __complete $words[2..-1] "$word" 2>/dev/null)
    set -l begin (string match -r -- '^--[^=]+=' "$word")
    for line in $found
        string match -qr '^:' -- $line; or echo "$begin$line"
    end
    if test (count $found) -eq 1; and test "$found[1]" = ":0"
        __fish_complete_path "$word"
    end
end
complete -c TOOL -f -a '(__TOOL_complete)'
"""

_POWERSHELL: Final = r"""# PowerShell completion for TOOL
Register-ArgumentCompleter -Native -CommandName TOOL -ScriptBlock {
    param($word, $ast, $position)
    $words = @($ast.CommandElements | Select-Object -Skip 1 |
        Where-Object { $_.Extent.EndOffset -lt $position } | ForEach-Object { "$_" })
    # An empty argument gets lost on the way to a program unless it is quoted.
    $last = if ($word) { "$word" } else { '""' }
    $begin = if ($word -match '^--[^=]+=') { $Matches[0] } else { '' }
    & TOOL __complete @words $last 2>$null | Where-Object { $_ -notmatch '^:' } | ForEach-Object {
        $name, $text = $_ -split "`t", 2
        if (-not $text) { $text = $name }
        [System.Management.Automation.CompletionResult]::new("$begin$name", $name, 'ParameterValue', $text)
    }
}
"""

SCRIPTS: Final = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH, "powershell": _POWERSHELL}


def script(shell: str, tool: str) -> str:
    """A shell's script for a tool. Raises KeyError for another shell."""
    return SCRIPTS[shell].replace("TOOL", tool)
