//! Signs the length of a part into its URL, with AWS Signature Version 4. `object_store` signs only the host, so its
//! URLs take an object of any size. Every client sends `Content-Length` anyway.

use std::collections::BTreeMap;

use grey_api::percent_encoded;
use grey_proof::Digest;
use object_store::aws::AwsCredential;
use reqwest::Url;
use ring::hmac;

const SIGNED_HEADERS: &str = "content-length;host";

/// Signs a URL for `PUT` again. The library's URL supplies the endpoint, the region and the times.
pub(super) fn with_length(mut url: Url, keys: &AwsCredential, size_bytes: u64) -> Option<String> {
    let mut query: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
    query.remove("X-Amz-Signature")?;
    let scope = query.get("X-Amz-Credential")?.split_once('/')?.1.to_owned();
    let date = query.get("X-Amz-Date")?.clone();
    // Temporary keys may have been renewed since the library has signed.
    query.insert("X-Amz-Credential".to_owned(), format!("{}/{scope}", keys.key_id));
    query.extend(keys.token.clone().map(|token| ("X-Amz-Security-Token".to_owned(), token)));
    query.insert("X-Amz-SignedHeaders".to_owned(), SIGNED_HEADERS.to_owned());
    let query: Vec<_> = query
        .iter()
        .map(|(name, value)| format!("{}={}", percent_encoded(name), percent_encoded(value)))
        .collect();
    let (query, port) = (query.join("&"), url.port().map(|port| format!(":{port}")).unwrap_or_default());
    let headers = format!("content-length:{size_bytes}\nhost:{}{port}\n", url.host_str()?);
    let request = format!("PUT\n{}\n{query}\n{headers}\n{SIGNED_HEADERS}\nUNSIGNED-PAYLOAD", url.path());
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", Digest::of(request.as_bytes()));
    let sign = |key: Vec<u8>, text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    };
    let key = scope.split('/').fold(format!("AWS4{}", keys.secret_key).into_bytes(), sign);
    let signature = Digest(sign(key, &text).try_into().ok()?);
    url.set_query(Some(&format!("{query}&X-Amz-Signature={signature}")));
    Some(url.into())
}
