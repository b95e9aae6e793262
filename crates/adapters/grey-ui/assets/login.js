// `grey ui` opens this page with a token behind `#`. Browsers send that part of an address to no server.
const form = document.getElementById("login");
const token = location.hash.slice(1);
if (token) {
  history.replaceState(null, "", location.pathname + location.search);
  form.elements.token.value = decodeURIComponent(token);
  form.requestSubmit();
}
