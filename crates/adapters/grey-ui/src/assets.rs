//! Styles, scripts and the icon. They are part of the binary, and their addresses change with their content.

use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use grey_proof::Digest;

/// Name, media type and content.
const FILES: [(&str, &str, &str); 4] = [
    ("grey.css", "text/css; charset=utf-8", include_str!("../assets/grey.css")),
    ("grey.js", "text/javascript; charset=utf-8", include_str!("../assets/grey.js")),
    ("login.js", "text/javascript; charset=utf-8", include_str!("../assets/login.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// The files' addresses: each has the first digits of its digest before its name.
static ADDRESSES: LazyLock<Vec<(&str, String)>> = LazyLock::new(|| {
    let address = |(name, _, content): (&'static str, &str, &str)| {
        let digest = Digest::of(content.as_bytes()).to_string();
        (name, format!("{}-{name}", digest.get(..12).unwrap_or_default()))
    };
    FILES.map(address).to_vec()
});

/// The address of a file.
pub(crate) fn address(name: &str) -> String {
    let found = ADDRESSES.iter().find(|(known, _)| *known == name);
    found.map(|(_, file)| format!("/ui/assets/{file}")).unwrap_or_default()
}

/// `GET /ui/assets/{file}`.
pub(crate) async fn file(Path(file): Path<String>) -> Response {
    let name = ADDRESSES.iter().find(|(_, address)| *address == file).map(|(name, _)| *name);
    let Some((_, media_type, content)) = FILES.into_iter().find(|(known, ..)| Some(*known) == name) else {
        return (StatusCode::NOT_FOUND, "there is no such file\n").into_response();
    };
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(media_type)),
        // Another content has another address.
        (header::CACHE_CONTROL, HeaderValue::from_static("public, max-age=31536000, immutable")),
    ];
    (headers, content).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_has_an_address_with_its_digest() {
        for (name, ..) in FILES {
            let address = address(name);
            assert!(address.ends_with(&format!("-{name}")), "{address}");
            assert_eq!(address.len(), "/ui/assets/".len() + 13 + name.len());
        }
    }
}
