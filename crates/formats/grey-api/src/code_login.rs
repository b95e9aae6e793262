//! A login with a browser at an identity provider: the authorization code flow of OpenID Connect, with PKCE.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use grey_proof::Digest;

use crate::form::{form_encoded, percent_encoded};

/// The scopes of a login: those that name a person, and the further ones of a provider.
pub fn login_scope(further: &[String]) -> String {
    const ALWAYS: [&str; 3] = ["openid", "email", "profile"];
    let further = further.iter().map(String::as_str).filter(|scope| !ALWAYS.contains(scope));
    ALWAYS.into_iter().chain(further).collect::<Vec<_>>().join(" ")
}

/// The challenge of PKCE for a verifier, by the method `S256`.
pub fn code_challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Digest::of(verifier.as_bytes()).0)
}

/// The header `Authorization` for a provider that refuses a client's secret in the form (RFC 6749, section 2.3.1).
pub fn client_authorization(client_id: &str, client_secret: &str) -> String {
    let credentials = format!("{}:{}", percent_encoded(client_id), percent_encoded(client_secret));
    format!("Basic {}", STANDARD.encode(credentials))
}

/// One login.
#[derive(Debug, Clone, Copy)]
pub struct CodeLogin<'a> {
    /// The client's name at the provider.
    pub client_id: &'a str,
    /// The address to which the provider sends the browser, with the code.
    pub redirect: &'a str,
    /// The provider returns it with the code.
    pub state: &'a str,
    /// The provider puts it into the id token.
    pub nonce: &'a str,
    /// The secret that redeems the code. The provider gets only its digest before that.
    pub verifier: &'a str,
    /// Further scopes, for [`login_scope`].
    pub scopes: &'a [String],
}

impl CodeLogin<'_> {
    /// The page of the provider that the browser opens. `endpoint` may have a query.
    pub fn page(&self, endpoint: &str) -> String {
        let challenge = code_challenge(self.verifier);
        let query = form_encoded(&[
            ("response_type", "code"),
            ("client_id", self.client_id),
            ("redirect_uri", self.redirect),
            ("scope", &login_scope(self.scopes)),
            ("state", self.state),
            ("nonce", self.nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ]);
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        format!("{endpoint}{separator}{query}")
    }

    /// The form that redeems the code. `client_secret` is for clients that have one.
    pub fn redemption(&self, code: &str, client_secret: Option<&str>) -> String {
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.redirect),
            ("client_id", self.client_id),
            ("code_verifier", self.verifier),
        ];
        fields.extend(client_secret.map(|secret| ("client_secret", secret)));
        form_encoded(&fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_and_secret_are_encoded_before_they_are_joined() {
        assert_eq!(client_authorization("a:b", "c=d"), format!("Basic {}", STANDARD.encode("a%3Ab:c%3Dd")));
    }

    #[test]
    fn page_has_the_digest_of_the_verifier_and_the_form_has_the_verifier() {
        // Verifier and challenge are the example of RFC 7636, appendix B.
        let login = CodeLogin {
            client_id: "grey",
            redirect: "http://127.0.0.1:1/callback",
            state: "s",
            nonce: "n",
            verifier: "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk",
            scopes: &["groups".to_owned(), "email".to_owned()],
        };
        let query = "response_type=code&client_id=grey&redirect_uri=http%3A%2F%2F127.0.0.1%3A1%2Fcallback\
            &scope=openid%20email%20profile%20groups&state=s&nonce=n\
            &code_challenge=E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM&code_challenge_method=S256";
        assert_eq!(login.page("https://a/b"), format!("https://a/b?{query}"));
        assert_eq!(login.page("https://a/b?c=d"), format!("https://a/b?c=d&{query}"));
        let form = "grant_type=authorization_code&code=c%2Bd&redirect_uri=http%3A%2F%2F127.0.0.1%3A1%2Fcallback\
            &client_id=grey&code_verifier=dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        assert_eq!(login.redemption("c+d", None), form);
        assert_eq!(login.redemption("c+d", Some("e")), format!("{form}&client_secret=e"));
    }
}
