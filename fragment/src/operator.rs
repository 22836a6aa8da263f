//! The methods of DataFusion's `ExecutionPlan` that our operators share.

/// Writes groups of methods within `impl ExecutionPlan`.
///
/// - `leaf`: an operator without children and expressions.
/// - `no_expressions`: an operator whose expressions no rule needs to see.
/// - `rebuilt`: an operator with a `replace_children` of its own.
#[macro_export]
macro_rules! operator_methods {
    (leaf) => {
        $crate::operator_methods!(no_expressions, rebuilt);

        fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
            Vec::new()
        }

        fn replace_children(
            self: Arc<Self>,
            children: Vec<Arc<dyn ExecutionPlan>>,
            _options: datafusion::physical_plan::ReplaceChildrenOptions,
        ) -> Result<Arc<dyn ExecutionPlan>> {
            if children.is_empty() {
                Ok(self)
            } else {
                datafusion::common::internal_err!("{} has no children", self.name())
            }
        }
    };
    (no_expressions) => {
        fn apply_expressions(
            &self,
            _visit: &mut dyn FnMut(
                &Arc<dyn datafusion::physical_expr::PhysicalExpr>,
            ) -> Result<datafusion::common::tree_node::TreeNodeRecursion>,
        ) -> Result<datafusion::common::tree_node::TreeNodeRecursion> {
            Ok(datafusion::common::tree_node::TreeNodeRecursion::Continue)
        }
    };
    (rebuilt) => {
        fn with_new_children(self: Arc<Self>, children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
            let mode = datafusion::physical_plan::execution_plan::ChildrenPropertiesMode::Recompute;
            self.replace_children(children, datafusion::physical_plan::ReplaceChildrenOptions::new(mode))
        }
    };
    ($($group:ident),+) => {
        $($crate::operator_methods!($group);)+
    };
}
