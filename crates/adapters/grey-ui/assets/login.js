// `grey ui` opens this page with a token behind `#`. Browsers send that part of a URL to no server.
const form = document.getElementById("login");

function logIn() {
  const token = location.hash.slice(1);
  if (!token) return;
  history.replaceState(null, "", location.pathname + location.search);
  form.elements.token.value = decodeURIComponent(token);
  form.requestSubmit();
}

// A tab that shows this page already, as after a logout, does not load it again for a link.
addEventListener("hashchange", logIn);
logIn();
