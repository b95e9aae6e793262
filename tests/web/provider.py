"""A real identity provider, Django OAuth Toolkit: `provider.py ISSUER REDIRECT DATABASE`.

Ada is an astronomer, and Eve is in no group. Both have the password `secret`.
"""

# mypy: disable-error-code="import-untyped, misc"

import sys
from typing import Any
from urllib.parse import urlsplit

import django
from django.conf import settings
from jwcrypto.jwk import JWK

LOGIN_PAGE = """<!doctype html><title>Campus</title><h1>Campus login</h1>
<form method="post">{% csrf_token %}{{ form.as_p }}<button>Sign in</button></form>"""
GROUPS = {"ada": ["astronomers"], "eve": []}

# Django looks these up in the module that ROOT_URLCONF names.
urlpatterns: list[Any] = []


def configure(issuer: str, database: str) -> None:
    """Set Django up for OpenID Connect. It requires PKCE by default."""
    key = JWK.generate(kty="RSA", size=2048)
    pem = key.export_to_pem(private_key=True, password=None).decode()
    apps = ["auth", "contenttypes", "sessions"]
    pages = {"registration/login.html": LOGIN_PAGE}
    settings.configure(
        SECRET_KEY="only for tests",
        ALLOWED_HOSTS=[urlsplit(issuer).hostname],
        # Without the log of requests, only errors appear among the results of tests.
        LOGGING_CONFIG=None,
        ROOT_URLCONF=__name__,
        INSTALLED_APPS=[*(f"django.contrib.{app}" for app in apps), "oauth2_provider"],
        DATABASES={
            "default": {
                "ENGINE": "django.db.backends.sqlite3",
                "NAME": database,
                "OPTIONS": {"init_command": "PRAGMA synchronous=OFF"},
            }
        },
        # The default takes a second for each password.
        PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
        MIDDLEWARE=[
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.middleware.csrf.CsrfViewMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
        ],
        TEMPLATES=[
            {
                "BACKEND": "django.template.backends.django.DjangoTemplates",
                "OPTIONS": {
                    "loaders": [("django.template.loaders.locmem.Loader", pages)]
                },
            }
        ],
        OAUTH2_PROVIDER={
            "OIDC_ENABLED": True,
            "OIDC_ISS_ENDPOINT": issuer,
            "OIDC_RSA_PRIVATE_KEY": pem,
            "OAUTH2_VALIDATOR_CLASS": f"{__name__}.Validator",
            "SCOPES": {scope: scope for scope in ("openid", "email", "profile")},
        },
    )
    django.setup()


def serve(issuer: str, redirect: str) -> None:
    """Register the people and Grey, and answer requests."""
    # These modules need the settings when they are imported.
    from django.contrib.auth.models import User
    from django.contrib.auth.views import LoginView
    from django.core.management import call_command
    from django.core.servers.basehttp import run
    from django.core.wsgi import get_wsgi_application
    from django.urls import include, path
    from oauth2_provider.models import Application

    urlpatterns.append(path("accounts/login/", LoginView.as_view()))
    urlpatterns.append(path("", include("oauth2_provider.urls")))
    call_command("migrate", verbosity=0, skip_checks=True)
    for name in GROUPS:
        User.objects.create_user(name, f"{name}@campus.example", "secret")
    Application.objects.create(
        client_id="grey",
        client_type="public",
        authorization_grant_type="authorization-code",
        redirect_uris=redirect,
        algorithm="RS256",
        skip_authorization=True,
    )
    place = urlsplit(issuer)
    run(place.hostname, place.port, get_wsgi_application(), threading=True)


if __name__ == "__main__":
    configure(sys.argv[1], sys.argv[3])
    from oauth2_provider.oauth2_validators import OAuth2Validator

    class Validator(OAuth2Validator):
        """Adds a person's address and groups to each ID token."""

        oidc_claim_scope = None

        def get_additional_claims(self, request: Any) -> dict[str, Any]:
            """Return the claims beside the standard ones."""
            user = request.user
            groups = GROUPS[user.username]
            return {"email": user.email, "email_verified": True, "groups": groups}

    serve(sys.argv[1], sys.argv[2])
