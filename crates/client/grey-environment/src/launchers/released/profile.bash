# /etc/profile resets the PATH of a login shell. Bash reads this file afterwards.
if shopt -q login_shell && [[ :$PATH: != *":$GREY_ENVIRONMENT/bin:"* ]]; then
  PATH="@PREFIX@/bin:${GREY_PROJECT_SITE:+${GREY_PROJECT_SITE%/lib/*}/bin:}$GREY_ENVIRONMENT/bin:$PATH"
fi
