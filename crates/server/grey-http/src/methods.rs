//! Axum's `get`, `post` and `delete` for handlers behind a pointer. Axum wraps each handler in a stack of generic
//! services, and for every layer the compiler proves again that all of [`Node`] is `Send`. Handlers of one type share
//! that work, which makes this crate faster to compile.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter};
use futures_util::future::BoxFuture;
use grey_server::node::Node;

type Answer = BoxFuture<'static, Response>;
type Methods = MethodRouter<Arc<Node>>;

#[derive(Clone)]
struct AnyHandler(Arc<dyn Fn(Request, Arc<Node>) -> Answer + Send + Sync>);

impl Handler<(), Arc<Node>> for AnyHandler {
    type Future = Answer;

    fn call(self, request: Request, node: Arc<Node>) -> Answer {
        self.0(request, node)
    }
}

fn on<T>(method: MethodFilter, handler: impl Handler<T, Arc<Node>, Future = Answer>) -> Methods {
    axum::routing::on(method, AnyHandler(Arc::new(move |request, node| handler.clone().call(request, node))))
}

pub(crate) fn get<T>(handler: impl Handler<T, Arc<Node>, Future = Answer>) -> Methods {
    on(MethodFilter::GET, handler)
}

pub(crate) fn post<T>(handler: impl Handler<T, Arc<Node>, Future = Answer>) -> Methods {
    on(MethodFilter::POST, handler)
}

pub(crate) fn delete<T>(handler: impl Handler<T, Arc<Node>, Future = Answer>) -> Methods {
    on(MethodFilter::DELETE, handler)
}
